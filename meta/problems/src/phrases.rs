//! The texts that members send and that are no problems: code, arguments, English and Chinese.

table! { ();
    // Running operations: see `meta/state/src/operations`.
    OperationPromotion { server, group } "the promotion of {server} in group {group}" "组 {group} 中 {server} 的提升";
    OperationFailover { server, group } "the failover to {server} in group {group}" "组 {group} 向 {server} 的故障转移";
    OperationSync { server, group } "the sync of {server} in group {group}" "组 {group} 中 {server} 的同步";
    OperationMove { slots, group, target }
        "the move of slots {slots} from group {group} to group {target}" "槽位 {slots} 从组 {group} 到组 {target} 的迁移";
    OperationSweep { group } "the removal of old copies from group {group}" "组 {group} 中旧副本的清理";
    OperationRules {} "the change of placement rules" "放置规则的变更";
    OperationRulesSweep { groups }
        "the removal of keys that other placement rules have left in group {groups}"
        "组 {groups} 中其他放置规则遗留键的清理";
    OperationPlan {} "the plan of create, scale or apply" "create、scale 或 apply 的计划";
    OperationRecovery { count }
        "the search for the owners of {count} slots that are in doubt since the restore"
        "恢复后 {count} 个归属不明槽位的查证";
    OperationSwitchover {} "the switchover to the standby" "向备用集群的切换";
    OperationBackup { url } "the backup to {url}" "到 {url} 的备份";
    OperationImport { source } "the import from {source}" "从 {source} 的导入";
    OperationRestore { source } "the restore from {source}" "从 {source} 的数据恢复";
    OperationMaintenance { machine } "the maintenance of {machine}" "{machine} 的维护";
    ProgressOfMaintenance { time } "until {time} at the latest" "最迟到 {time}";
    ProgressOfMove { count, total, group }
        "group {group} has sent {count} of about {total} keys" "组 {group} 已发送约 {total} 个键中的 {count} 个";
    ProgressOfBackup { count, total } "{count} of {total} snapshots" "{total} 个快照中的 {count} 个";
    ProgressOfImport { count } "{count} keys" "{count} 个键";

    // The history: see `describe` in `meta/state/src/changes.rs`.
    MaintenanceBegun { machine } "the maintenance of {machine} begins" "{machine} 的维护已开始";
    MaintenanceEnded { machine } "the maintenance of {machine} is over" "{machine} 的维护已结束";
    MaintenanceExpired { machine }
        "the maintenance of {machine} has reached its time limit" "{machine} 的维护已到达时限";
    ImportBegun { source } "an import from {source} begins" "从 {source} 的导入已开始";
    RestoreBegun { source } "a restore from {source} begins" "从 {source} 的数据恢复已开始";
    ImportResumed { source } "the copy from {source} is running again" "从 {source} 的复制已重新运行";
    ImportStopped { source } "the copy from {source} is interrupted" "从 {source} 的复制已中断";
    ImportFinished { source } "the copy from {source} is complete" "从 {source} 的复制已完成";
    ImportAbandoned { source } "the copy from {source} ends without a key"
        "从 {source} 的复制未写入任何键即结束";
    ImportAcknowledged { id } "the interrupted operation {id} is acknowledged" "已确认中断的操作 {id}";
    EvictionAllowed { group }
        "group {group} may evict keys for the moves that are queued or planned now"
        "组 {group} 可以为当前已排队或已计划的迁移淘汰键";
    CopiesFound { slots, group }
        "group {group} has copies of slots {slots} from a move that was interrupted"
        "组 {group} 留有中断的迁移产生的槽位 {slots} 的副本";
    DrainQueued { group } "group {group} will give all its slots away" "组 {group} 将迁出全部槽位";
    ProductCreated { name } "the product {name} is created" "产品 {name} 已创建";
    GroupCreated { group } "group {group} is created" "组 {group} 已创建";
    GroupRemoved { group } "group {group} is removed" "组 {group} 已删除";
    ServerAdded { server, group } "{server} is added to group {group}" "{server} 已加入组 {group}";
    ServerRemoved { server, group } "{server} was removed from group {group}" "{server} 已移出组 {group}";
    ReadsAllowed { server } "{server} may serve reads as a replica" "{server} 可以作为从节点响应读请求";
    ReadsForbidden { server } "{server} may not serve reads as a replica" "{server} 不响应读请求";
    RiskAcknowledged { server } "the risk of a restart of {server} is acknowledged" "已确认 {server} 的重启风险";
    RiskReported { server } "the risk of a restart of {server} is reported again" "恢复报告 {server} 的重启风险";
    MasterRestarted { server, group }
        "the master {server} of group {group} was restarted, and may have lost writes"
        "组 {group} 的主节点 {server} 已重启，可能丢失了写入";
    MasterReturned { server, group }
        "the master {server} of group {group} was restarted with all its data"
        "组 {group} 的主节点 {server} 已重启，数据完整";
    LossesAcknowledged { ids } "these losses are acknowledged: {ids}" "已确认数据丢失 {ids}";
    RiskAccepted { code } "the risk {code} is acknowledged for all groups" "已为所有组确认风险 {code}";
    RiskAcceptedFor { code, group }
        "the risk {code} is acknowledged for group {group}" "已为组 {group} 确认风险 {code}";
    RiskReopened { code } "the risk {code} is reported again" "重新报告风险 {code}";
    TopologyChecked { count }
        "the restored topology is compared with {count} servers" "已将恢复的拓扑与 {count} 台服务器比对";
    TopologyFound { epoch }
        "a proxy has a newer topology than the backup, of epoch {epoch}"
        "某个代理的拓扑（epoch {epoch}）比备份更新";
    SlotsRecovered { slots } "slots {slots} are no longer in doubt" "槽 {slots} 的归属已确定";
    FlushAll { client, proxy }
        "{client} sends FLUSHALL through proxy {proxy}"
        "客户端 {client} 通过代理 {proxy} 发送了 FLUSHALL";
    FlushDb { client, proxy, database }
        "{client} sends FLUSHDB for database {database} through proxy {proxy}"
        "客户端 {client} 通过代理 {proxy} 对数据库 {database} 发送了 FLUSHDB";
    AcksOff { group }
        "writes to group {group} are acknowledged as soon as the master has them"
        "组 {group} 的写入在主节点收到后即确认";
    AcksSet { group, count }
        "writes to group {group} are acknowledged when {count} replicas have them"
        "组 {group} 的写入在 {count} 个从节点收到后确认";
    AcksDefault { group }
        "writes to group {group} are acknowledged according to the setting write_acks"
        "组 {group} 的写入按设置 write_acks 确认";
    SlotsAssigned { first, last, group }
        "slots {first} to {last} are on group {group}" "槽位 {first}–{last} 已分配到组 {group}";
    SlotsUnassigned { first, last } "slots {first} to {last} are offline" "槽位 {first}–{last} 已下线";
    RangeQueued { first, last, target }
        "slots {first} to {last} will move to group {target}" "槽位 {first}–{last} 将迁移到组 {target}";
    CountQueued { count, group, target }
        "{count} slots of group {group} will move to group {target}"
        "组 {group} 的 {count} 个槽位将迁移到组 {target}";
    PlanQueued { slots, targets } "slots {slots} will move to group {targets}" "槽位 {slots} 将迁移到组 {targets}";
    MovesCancelled { first, last }
        "moves of slots {first} to {last} are cancelled" "槽位 {first}–{last} 的迁移已取消";
    MovesGivenUp { slots, reason }
        "moves of slots {slots} were abandoned: {reason}" "槽位 {slots} 的迁移已放弃：{reason}";
    MovesAdvanced { slots, step } "slots {slots}: {step}" "槽位 {slots}：{step}";
    SlotsSwept { group } "group {group} has no old copies of moved slots" "组 {group} 已没有迁出槽位的旧副本";
    SweepsUndone { group }
        "old copies of moved keys have returned to group {group} with older data"
        "已迁出键的旧副本随较旧的数据回到了组 {group}";
    RulesCancelled {} "a change of placement rules is cancelled" "放置规则的变更已取消";
    RulesAdded { added } "placement rules are added for {added}" "已添加放置规则：{added}";
    RulesRemoved { removed } "placement rules are removed for {removed}" "已移除放置规则：{removed}";
    RulesChanged { removed, added }
        "placement rules are changed from {removed} to {added}" "放置规则已由 {removed} 变更为 {added}";
    RulesAdvanced { step } "placement rules: {step}" "放置规则：{step}";
    ScriptKeysRefused {}
        "a move has found misplaced keys: until it ends, scripts cannot use keys of other servers"
        "迁移发现了放错位置的键：迁移结束前，脚本不能使用其他服务器上的键";
    RequestsRecorded {} "requests that need keys of several slots are recorded" "已记录需要多个槽位的键的请求";
    RulesSwept { group } "group {group} has no keys of past placement rules" "组 {group} 已没有旧放置规则的键";
    PromotionBegun { group, server }
        "group {group}: {server} will become its master" "组 {group}：{server} 将成为主节点";
    FailoverBegun { group, server, reason }
        "group {group}: {server} replaces its master: {reason}" "组 {group}：{server} 接替主节点：{reason}";
    PromotionAdvanced { group, step }
        "group {group}: the change of its master is {step}" "组 {group}：主节点切换进入 {step} 阶段";
    PromotionAborted { group, reason }
        "group {group}: the change of its master was abandoned: {reason}" "组 {group}：主节点未切换：{reason}";
    PromotionFinished { group } "group {group}: the change of its master is over" "组 {group}：主节点切换已完成";
    SyncQueued { server } "{server} will be synced" "{server} 将被同步";
    SyncQueuedAfterSave { server }
        "{server} will be synced, after the leader has saved its data in the folder `replaced` of data_dir"
        "领导者将 {server} 的数据保存到 data_dir 的 `replaced` 文件夹后，它将被同步";
    SyncBegun { server } "{server} is being synced" "{server} 正在同步";
    SyncFinished { server } "{server} is synced" "{server} 已同步";
    SyncFailed { server, reason } "{server} is not synced: {reason}" "{server} 未能同步：{reason}";
    ServersSeen { facts } "{facts}" "{facts}";
    InSyncJoined { group, servers }
        "the in-sync set of group {group} is joined by {servers}" "{servers} 正在加入组 {group} 的同步集合";
    InSyncLeft { group, servers }
        "the in-sync set of group {group} has lost {servers}" "{servers} 已离开组 {group} 的同步集合";
    InSyncSettled { group, servers }
        "the in-sync set of group {group} is {servers}" "组 {group} 的同步集合为 {servers}";
    ProxyRegistered { address, proxy }
        "the proxy at {address} has registered as {proxy}" "代理 {address} 已注册（{proxy}）";
    ProxyConnected { proxy } "proxy {proxy} is connected again" "代理 {proxy} 已重新连接";
    ProxyStopped { proxy } "proxy {proxy} has stopped" "代理 {proxy} 已停止";
    ProxyLost { proxy } "proxy {proxy} is lost" "代理 {proxy} 失去连接";
    ProxyRemoved { proxy } "proxy {proxy} is removed" "代理 {proxy} 已移除";
    ProxiesAcknowledged { epochs } "{epochs}" "{epochs}";
    ProxiesFenced { proxies }
        "removed proxies are shut out of every master: {proxies}" "所有主节点已拒绝被移除的代理：{proxies}";
    FenceRaised { epoch, masters }
        "no proxy older than epoch {epoch} uses {masters}" "版本低于 {epoch} 的代理不再使用 {masters}";
    SentinelAdded { sentinel } "the sentinel {sentinel} monitors the masters" "哨兵 {sentinel} 开始监控主节点";
    SentinelRemoved { sentinel } "the sentinel {sentinel} is removed" "哨兵 {sentinel} 已移除";
    SettingsSet { values } "settings: {values}" "设置：{values}";
    ServerSettingsSet { values } "settings of all servers: {values}" "所有服务器的设置：{values}";
    UserSet { user, rules } "user {user} is set: {rules}" "已设置用户 {user}：{rules}";
    UsersRemoved { users } "users are removed: {users}" "已移除用户：{users}";
    UsersChanged { users } "users are changed or removed: {users}" "已更改或移除用户：{users}";
    BackupsScheduled { url } "backups to {url} are scheduled" "已安排定期备份到 {url}";
    BackupsUnscheduled {} "no backups are scheduled any more" "已取消定期备份";
    BackupOrdered { url } "a backup to {url} is ordered" "已请求备份到 {url}";
    BackupMade { url } "a backup to {url} is complete" "到 {url} 的备份已完成";
    BackupNotMade { url, reason } "a backup to {url} has failed: {reason}" "到 {url} 的备份失败：{reason}";
    PrimaryFollowed { addresses }
        "the product follows the primary at {addresses}" "产品开始跟随位于 {addresses} 的主站点";
    StandbyAccepted { addresses }
        "the product at {addresses} is the standby" "位于 {addresses} 的产品成为备用站点";
    StandbyForgotten {} "the product has no standby any more" "产品不再有备用站点";
    PeerHeard {} "the other site reports a new role or new members" "另一站点报告了新的角色或成员";
    GroupMirrored { group } "group {group} of the primary gets servers" "主站点的组 {group} 已分配到服务器";
    MomentReleased {} "the servers get the next moment of the primary" "服务器获得主站点的下一个时刻";
    MomentReached {} "the layout of the primary takes effect" "主站点的布局已生效";
    ReadsServed { servers } "the standby's reads go to {servers}" "备用站点的读请求发往 {servers}";
    CommandsSkipped { server } "{server} has skipped commands of the primary" "{server} 跳过了主站点的命令";
    CopiedAgain { server } "{server} is empty, and is copied again" "{server} 已清空，将重新复制";
    StandbyHeld { loss } "the standby keeps the writes of the loss {loss}"
        "备用站点保留数据丢失 {loss} 涉及的写入";
    StandbyGoesOn {} "no loss holds the standby back any more" "已没有数据丢失阻止备用站点继续";
    SwitchoverBegun {} "writes stop for a switchover" "写入因站点切换而停止";
    SwitchoverAborted { reason } "the switchover is rolled back: {reason}" "站点切换已回滚：{reason}";
    PrimaryYielded {} "the product becomes the standby" "产品转为备用站点";
    StandbyPromoting {} "the standby is being promoted" "正在提升备用站点";
    StandbyPromoted {} "the product is the primary" "产品已成为主站点";
    GoalSet {} "the product begins to take a new shape" "产品开始调整为新的形态";
    GoalCancelled {} "the change of shape is cancelled" "形态变更已取消";
    GoalReached {} "the product has its declared shape" "产品已达到声明的形态";
    SpareAdded { server } "{server} is a spare" "{server} 已成为备用服务器";
    SpareRemoved { server } "{server} leaves the pool of spares" "{server} 已离开备用池";
    SpareEmptied { server } "the spare {server} is emptied" "备用服务器 {server} 已清空";
    SpareUsed { server, dead, group }
        "the spare {server} takes the place of {dead} in group {group}"
        "备用服务器 {server} 在组 {group} 中接替 {dead}";
    SpareReturned { server } "the replaced server {server} is back" "被替换的服务器 {server} 已恢复";
    ServerRetired { server } "{server} leaves its group" "{server} 已离开所在的组";
    ServerRetiredWithKeys { server, keys }
        "{server} leaves its group with {keys} keys that no move has taken along"
        "{server} 已离开所在的组，但仍有 {keys} 个未被迁移带走的键";
    AddressesExchanged { server, address }
        "{server} and {address} exchange places, because the process of the first now answers as the second"
        "{server} 与 {address} 互换位置，因为前者的进程现在以后者的地址响应";
    ProcessReturned { server, address }
        "the process that was taken for {server} is {address}" "曾被当作 {server} 的进程实际是 {address}";
    AddressChanged { server, address } "{server} is now at {address}" "{server} 的地址已改为 {address}";
    MemberStarted { member } "member {member} has started" "成员 {member} 已启动";
    MemberRemoved { member } "member {member} is removed" "成员 {member} 已移除";
    MemberAdded { member, address } "member {member} is added at {address}" "成员 {member}（{address}）已加入";
    HoursPassed { hours } "{hours} hours have passed" "已经过 {hours} 小时";
    VersionRaised {} "the upgrade is complete" "升级已完成";
    BackupRestored {} "a backup is restored" "备份已恢复";

    // What an outage means for clients. The problem's own text follows.
    SlotsFail { count, percent, time }
        "{count} slots ({percent} % of the keys) fail since {time}: "
        "{count} 个槽位（{percent}% 的键）自 {time} 起不可用：";
    SlotsRefuseWrites { count, percent, time }
        "{count} slots ({percent} % of the keys) accept no writes since {time}: "
        "{count} 个槽位（{percent}% 的键）自 {time} 起拒绝写入：";
    SlotsWait { count, percent, time }
        "{count} slots ({percent} % of the keys) wait since {time}: "
        "{count} 个槽位（{percent}% 的键）的请求自 {time} 起在等待：";

    // The steps of a plan.
    StepCreateGroup { group, server }
        "create group {group} with the master {server}" "创建组 {group}，主节点为 {server}";
    StepAddReplica { server, group }
        "add {server} to group {group} as a replica" "将 {server} 作为从节点加入组 {group}";
    StepTransfer { server, from, group }
        "move {server} from group {from} to group {group}, once its old copy is not needed"
        "待旧副本不再需要后，将 {server} 从组 {from} 移到组 {group}";
    StepSpreadMaster { server, group }
        "make {server} the master of group {group}, to spread the masters over the machines"
        "将 {server} 提升为组 {group} 的主节点，使主节点分散到各台机器";
    StepKeepKeys { server, keys }
        "keep the {keys} keys of {server} as the product's data" "保留 {server} 的 {keys} 个键作为产品的数据";
    StepWipe { server, keys } "DELETE the {keys} keys of {server}" "删除 {server} 的 {keys} 个键";
    StepAssign { count } "assign {count} slots" "分配 {count} 个槽位";
    StepMove { count } "move {count} slots" "迁移 {count} 个槽位";
    StepDrain { group }
        "move all slots off group {group}, and remove it" "迁出组 {group} 的所有槽位，并删除该组";
    StepPromote { group, server }
        "make a replica the master of group {group} instead of {server}"
        "提升一个从节点取代 {server} 成为组 {group} 的主节点";
    StepFree { server, group }
        "take {server} out of group {group}, and free it" "将 {server} 移出组 {group} 并释放";
    StepToPool { server, group }
        "take {server} out of group {group}, and keep it as a spare" "将 {server} 移出组 {group}，留作备用";
    StepAddSpare { server } "keep {server} as a spare" "将 {server} 留作备用";
    StepRemoveSpare { server } "remove the spare {server}" "移除备用服务器 {server}";
    StepZone { server, zone } "set the zone of {server} to \"{zone}\"" "将 {server} 的可用区设为 \"{zone}\"";
    StepSetting { name, old, new } "change {name} from {old} to {new}" "将 {name} 从 {old} 改为 {new}";
    StepServerSetting { name, value }
        "set {name} to \"{value}\" on all servers" "在所有服务器上将 {name} 设为 \"{value}\"";
    StepAddUser { user, rules } "add the user {user}: {rules}" "添加用户 {user}：{rules}";
    StepUserRules { user, old, new }
        "change the rules of user {user} from \"{old}\" to \"{new}\""
        "将用户 {user} 的规则从 \"{old}\" 改为 \"{new}\"";
    StepUserPasswords { user } "change the passwords of user {user}" "更改用户 {user} 的密码";
    StepUserLimits { user, limits } "set the limits of user {user}: {limits}" "设置用户 {user} 的限额：{limits}";
    StepRemoveUser { user }
        "remove the user {user}, and close its connections" "移除用户 {user}，并关闭其连接";
    StepAddRules { rules } "add placement rules for {rules}" "添加放置规则：{rules}";
    StepRemoveRules { rules } "remove the placement rules for {rules}" "移除放置规则：{rules}";
    StepOrderRules {} "change the order of the placement rules" "调整放置规则的顺序";
    StepContinue {} "take over from the change of shape that is under way" "接续正在进行的形态变更";

    // The parts of the line that says what the product survives.
    SurvivesMachines {} "Survives the loss of any one machine" "可承受失去任意一台机器";
    SurvivesZones {} " or zone" "或任意一个可用区";
    HasFailed {} "Has a failure now" "当前已有故障";
    NotMachine { machine } "Does not survive the loss of machine {machine}" "无法承受失去机器 {machine}";
    NorMachine { machine } ", nor of machine {machine}" "、机器 {machine}";
    NotZone { zone } "; not of zone {zone}" "；无法承受失去可用区 {zone}";
    NorZone { zone } ", nor of zone {zone}" "、可用区 {zone}";
    NorMore { count } ", nor of {count} more" "及另外 {count} 处";
    ZonesUnknown { machines }
        "; unknown for zones, because {machines} has none" "；可用区情况未知，因为 {machines} 没有可用区";
    PartsBegin {} " (" "（";
    PartsAnd {} ", and " "，以及";
    PartsEnd {} ")" "）";
    PartGroups { groups } "group {groups}" "组 {groups}";
    PartMembers { count, total } "{count} of {total} members" "{total} 个成员中的 {count} 个";
    PartProxies {} "all proxies" "所有代理";
    PartSentinels {} "too many sentinels" "过多的哨兵";

    // The state of a spare.
    SpareReady {} "ready" "就绪";
    SpareUnchecked {} "not checked yet" "尚未检查";
    SpareDown {} "does not answer" "无响应";
    SpareAway {} "was replaced, and has not returned" "已被替换，尚未恢复";
    SpareBusy {} "is being prepared" "正在准备";
    SpareLeaving {} "is leaving" "正在离开";
    SpareJoining { group } "is joining group {group}" "正在加入组 {group}";
    SpareFilled { keys } "has {keys} keys" "有 {keys} 个键";
    SpareFollowing { master } "follows {master}" "正在复制 {master}";

    // The valid values of a setting.
    Numbers { min, max } "a whole number from {min} to {max}" "{min} 到 {max} 的整数";
    NumbersOrAuto { max } "auto, or a whole number from 0 to {max}" "auto，或 0 到 {max} 的整数";
    Sizes { min, max } "a size from {min} to {max}" "{min} 到 {max} 的大小";
    Times { min, max } "a time from {min} to {max}" "{min} 到 {max} 的时间";
    Texts { bytes } "a text of at most {bytes} bytes" "最多 {bytes} 字节的文本";
    Choices { others, last } "{others} or {last}" "{others} 或 {last}";

    // What helps requests whose keys are on several servers.
    RunCommand { command } "{command}" "{command}";
    UseDatabase { command }
        "give the program its own database, as in redis://proxy/1, and keep that on one server: {command}"
        "请让该程序使用自己的数据库，例如 redis://proxy/1，并将其保留在一台服务器上：{command}";
    KeepDatabase { database, command }
        "keep all of database {database} on one server, also the keys of other programs: {command}"
        "请将整个数据库 {database}（包括其他程序的键）保留在一台服务器上：{command}";
    LoadAgain {}
        "no proxy has the text of these scripts. Load them through a proxy, call them, and repeat the plan. Client \
         libraries load them again after SCRIPT FLUSH"
        "代理没有这些脚本的文本。请通过代理加载并调用它们，然后重新生成计划。客户端库会在 SCRIPT FLUSH 之后重新加载";
    UseOneGroup {}
        "these requests need all data on one server, and no rule helps: stop sending them, or keep one group"
        "这些请求需要所有数据位于同一台服务器，任何规则都无济于事：请停止发送，或只保留一个组";
    UseOneTag {}
        "these keys have their own hash tags, which take precedence over rules: give them the same hash tag"
        "这些键自带哈希标签，优先于放置规则：请使用相同的哈希标签";

    // The states of servers and proxies, and the phases of moves and operations.
    StateOk {} "ok" "正常";
    StateUnchecked {} "not checked yet" "尚未查询";
    StateSilent {} "does not answer" "没有响应";
    StateRefusing {} "answers with errors" "返回错误";
    StateTroubled {} "has a problem" "有问题";
    StateSyncing {} "being synced" "正在同步";
    StateAwaitsSync {} "waiting to be synced" "等待同步";
    StateUnsynced {} "not synced" "未同步";
    StateKept {} "kept with its data" "连同数据被保留";
    StateDeposed {} "replaced as master" "主节点身份已被取代";
    StateNoMaster {} "is not a master" "不是主节点";
    StateNoReplica {} "is not a replica" "不是从节点";
    StateMisdirected {} "follows another server" "跟随其他服务器";
    StateCopying {} "copying its master" "正在复制主节点";
    StateUnlinked {} "no link to its master" "与主节点失去连接";
    StateUnfed {} "not fed by the leader" "未从领导者获得数据";
    StateBehind { seconds } "{seconds} s behind" "落后 {seconds} 秒";
    StateOnline {} "online" "在线";
    StateDraining {} "draining" "正在排空";
    StateFailing {} "reaches no master" "连不上任何主节点";
    StateOutdated {} "has an older topology" "拓扑已过时";
    StateDisconnected {} "not connected" "未连接";
    StateStopped {} "stopped" "已停止";
    PhasePending {} "pending" "等待迁移";
    PhaseCopying {} "copying" "正在复制";
    PhaseHandingOver {} "handing over" "正在切换";
    PhaseQueued {} "queued" "排队中";
    PhaseRunning {} "running" "进行中";
    PhaseAtBarrier {} "at the barrier" "处于屏障阶段";
    PhaseFinishing {} "finishing" "即将完成";
    PhaseInterrupted {} "interrupted" "已中断";
}
