//! Why a failover, a sync or a move has happened or failed: code, arguments, English and Chinese.
//!
//! The state stores these codes, so a row keeps its code and the names of its arguments. The rows
//! that `codis-state` uses also keep their English, because old snapshots have that text.

table! { ();
    // The words of a server or of the operating system.
    Quote { text } "{text}" "{text}";
    TooLong {} "the reason is too long to be stored: see the log of the leader" "原因过长，无法保存：请查看领导者的日志";

    // Connections.
    ConnectionRefused {} "connection refused" "连接被拒绝";
    ConnectionClosed {} "it closed the connection" "对方关闭了连接";
    NoRoute {} "no route to its host" "无法到达其主机";
    ConnectTimeout {} "it does not accept the connection" "它不接受连接";
    Timeout { time } "no answer within {time}" "{time} 内没有响应";
    ShuttingDown {} "it is shutting down" "它正在关闭";
    JustRestarted {} "it has been restarted just now" "它刚刚重启";
    ReplicasNotAdmitted {}
        "replicas are not let in yet: it was restarted, and its data is being compared"
        "它已重启，数据正在比较中，暂不接受从节点";
    InStream { reason } "its replication stream: {reason}" "其复制流：{reason}";
    StreamStopped {} "its replication stream has stopped" "其复制流已停止";
    RepliesMissing {} "answers are missing" "缺少部分回复";
    CommandCancelled {} "a command was cancelled" "有命令被取消";
    Silent { server, reason } "{server} does not answer ({reason})" "{server} 没有响应（{reason}）";
    Refused { server, command, reason }
        "{server} answered {command} with an error: {reason}" "{server} 对 {command} 返回了错误：{reason}";
    CopyOfKey { key } "copying {key}" "键 {key} 的复制";
    PasswordDiffers { reason }
        "{reason}: product_auth must be the server's requirepass, which a line `user default` in its configuration \
         overrides"
        "{reason}：product_auth 必须与服务器的 requirepass 相同，而其配置中的 `user default` 一行优先于后者";
    TooManyClients { reason }
        "{reason}: raise its maxclients, or use fewer shards and proxies"
        "{reason}：请调高其 maxclients，或减少分片和代理";
    Outranked { server, held, order }
        "{server} holds order {held} under its reserved key, this change is of order {order}"
        "{server} 的保留键中的指令版本为 {held}，而本次变更的版本为 {order}";
    NotLeader {}
        "this member is no longer the leader, or the group does not answer"
        "此成员已不是领导者，或元数据组没有响应";

    // Why a master is suspected, or replaced.
    DownWithoutProxies { seconds }
        "it has not answered for {seconds} s, and no proxy uses it" "它已有 {seconds} 秒没有响应，且没有代理使用它";
    DownWithoutReports { seconds }
        "it has not answered for {seconds} s, and no connected proxy has sent it any requests"
        "它已有 {seconds} 秒没有响应，且已连接的代理都没有向它发送请求";
    DownAndSilent { seconds, count, total }
        "it has not answered for {seconds} s, and {count} of {total} proxies that use it report the same"
        "它已有 {seconds} 秒没有响应，使用它的 {total} 个代理中有 {count} 个也如此报告";
    DownAndRefusing { seconds, count, total }
        "it has not answered for {seconds} s and refuses connections, and {count} of {total} proxies that use it \
         report the same"
        "它已有 {seconds} 秒没有响应并拒绝连接，使用它的 {total} 个代理中有 {count} 个也如此报告";
    Gone { seconds, count, total }
        "it has refused connections for {seconds} s, {count} of {total} proxies that use it report the same, and its \
         replicas have lost their links"
        "它已持续 {seconds} 秒拒绝连接，使用它的 {total} 个代理中有 {count} 个也如此报告，其从节点也已断开连接";
    ProbablyBusy { seconds, limit }
        "it has not answered for {seconds} s, probably because it runs a script or another long command that a proxy \
         has sent. If so, it is replaced only after {limit} s"
        "它已有 {seconds} 秒没有响应，可能正在运行代理发来的脚本或其他耗时命令。若是如此，{limit} 秒后才会替换它";
    CannotPersist {}
        "it refuses all writes, because it cannot write to its disk"
        "它无法写入磁盘，因此拒绝所有写入";
    StillLoading { seconds }
        "it was restarted, and has been loading its data for {seconds} s"
        "它已重启，加载数据已用时 {seconds} 秒";
    RestartedWithLess { holder, tick, holder_tick }
        "it was restarted with less data than {holder} has (their write counters are {tick} and {holder_tick})"
        "它重启后数据少于 {holder}（两者的写入计数分别为 {tick} 和 {holder_tick}）";
    LeadsToOther { other } "its address leads to the server {other}" "其地址指向服务器 {other}";
    LeadsOutside {}
        "its address leads to a server that does not announce its name" "其地址指向的服务器没有通告它的名称";
    LeadsElsewhere { group } "its address leads to a server of group {group}" "其地址指向组 {group} 的服务器";
    FollowsWithoutLink { master } "it follows {master}, and has no link to it" "它跟随 {master}，但与其没有连接";
    FollowsPoorer { master }
        "it follows {master}, which lacks data that another server has"
        "它跟随 {master}，而后者缺少另一台服务器拥有的数据";
    ReplacedOutside { master }
        "it does not answer, and someone has made {master} the master" "它没有响应，且有人已将 {master} 设为主节点";
    SwitchedOutside { master }
        "someone has made {master} the master, and the old one follows it"
        "有人已将 {master} 设为主节点，原主节点正在跟随它";
    Forced {} "forced by an operator" "由运维人员强制执行";
    ReplacedBySpare {} "it was down, and a spare has taken its place" "它曾宕机，已由备用服务器接替";
    NamedBySentinels { count, total } "{count} of {total} sentinels name it" "{total} 个哨兵中有 {count} 个指定了它";

    // Why a master has no successor.
    FailoversOff {} "automatic failovers are off (failover_after is 0)" "自动故障转移已关闭（failover_after 为 0）";
    NoReplica {} "the group has no replica: start the master again" "该组没有从节点：请重新启动主节点";
    NoneEligible {} "no replica can replace it" "没有从节点可以接替它";
    ConfirmedElsewhere {}
        "a confirmed write (write_acks) may be on a server that cannot be compared"
        "已确认的写入（write_acks）可能位于无法比较的服务器上";
    HasDataOfGroup { group } "it holds the data of group {group}" "它持有组 {group} 的数据";
    NotCutOff { reason }
        "it may still confirm writes to the master: {reason}" "它可能仍在向主节点确认写入：{reason}";
    ServesNobody {} "was restarted, and serves no clients yet" "已重启，暂不服务客户端";

    // How long the steps of a failover took.
    NoStepYet {} "still running" "仍在进行";
    LastStep { step, ms } "{step} after {ms} ms" "{ms} 毫秒后{step}";
    EarlierStep { step, ms, steps } "{step} after {ms} ms, {steps}" "{ms} 毫秒后{step}，{steps}";
    Prepared {} "prepared" "准备就绪";
    Switched {} "switched" "完成切换";
    Ended {} "ended" "结束";
    Aborted {} "aborted" "中止";

    // Barriers.
    NoTimeLeft {} "there was no time left" "已没有剩余时间";
    MastersLate {} "the masters did not answer in time" "主节点未能及时响应";
    MastersChange {} "masters change faster than they can be fenced" "主节点变更过快，来不及设置屏障";
    FenceRefused { code } "the state refused the fence ({code})" "状态拒绝了屏障（{code}）";
    MasterNotFenced { reason } "could not fence every master: {reason}" "未能为所有主节点设置屏障：{reason}";
    OlderProxiesStay { reason }
        "proxies with an older topology could not be shut out: {reason}" "未能拒绝使用旧拓扑的代理：{reason}";
    LateProxiesStay { proxies, reason }
        "these proxies did not acknowledge in time: {proxies}; and they could not be shut out: {reason}"
        "这些代理未及时确认：{proxies}；且未能拒绝它们：{reason}";

    // Why a promotion is aborted.
    PastDeadline {} "a server did not answer before the deadline" "有服务器未在期限内响应";
    EitherLate { master, server, time }
        "{master} or {server} did not answer within {time}" "{master} 或 {server} 在 {time} 内没有响应";
    NoAnswer { server } "{server} does not answer" "{server} 没有响应";
    NotMaster { server, master }
        "{server} is not a master, it follows {master}: make it a master with REPLICAOF NO ONE, or find out why"
        "{server} 不是主节点，而在跟随 {master}：请用 REPLICAOF NO ONE 使其成为主节点，或查明原因";
    ComparedFirst { server }
        "{server} was restarted, and its data is compared first" "{server} 已重启，需要先比较其数据";
    MasterOfItsOwn { server, master, keys }
        "{server} does not follow {master}, it is a master of its own with {keys} keys: sync it first"
        "{server} 没有跟随 {master}，而是拥有 {keys} 个键的独立主节点：请先同步它";
    LinkDown { server, master, follows }
        "the link of {server} to {master} is down, or it follows another server ({follows}): sync it first"
        "{server} 与 {master} 的连接已断开，或它在跟随其他服务器（{follows}）：请先同步它";
    SkippedCommands { server }
        "{server} lacks writes, because it could not run commands of its master: see its log, and sync it first"
        "{server} 未能执行主节点的部分命令，因而缺少写入：请查看其日志，并先同步它";
    SuccessorTooSmall { server, group }
        "{server} has more data than its maxmemory, so as the master it would evict keys or refuse writes: raise it, \
         or run `codis-admin risk acknowledge --code ReplicasTooSmall --gid {group}`"
        "{server} 的数据量超过了其 maxmemory，成为主节点后会淘汰键或拒绝写入：请调高该值，\
         或运行 `codis-admin risk acknowledge --code ReplicasTooSmall --gid {group}`";
    SuccessorTooNew { server, needed }
        "too few servers of the group can read the snapshots of {server}, so writes would fail for lack of replicas: \
         upgrade servers until {needed} can follow it, or lower write_acks and min-replicas-to-write for the upgrade"
        "该组中能读取 {server} 快照的服务器太少，写入会因从节点不足而失败：\
         请先升级，直到有 {needed} 台服务器能跟随它，或在升级期间调低 write_acks 和 min-replicas-to-write";
    SuccessorClockAhead { server, master, seconds }
        "the clock of {server} is {seconds} s ahead of that of {master}, so as the master it would expire keys early: \
         synchronise the clocks"
        "{server} 的时钟比 {master} 快 {seconds} 秒，成为主节点后会让键提前过期：请同步时钟";
    CatchingUp { server } "{server} is catching up" "{server} 正在追赶";
    Behind { server, master, bytes }
        "{server} has not caught up with {master}: it was {bytes} bytes behind when last asked"
        "{server} 尚未追上 {master}：上次查询时落后 {bytes} 字节";
    LostSinceChosen { server } "{server} has lost data since it was chosen" "{server} 在被选中之后丢失了数据";
    DonorLeft { server } "{server} is not a replica of the group" "{server} 不是该组的从节点";
    NoLinkToDonor { server, donor }
        "{server} has no link to {donor}, which has the last writes" "{server} 与拥有最新写入的 {donor} 没有连接";
    MayHaveMore { server } "{server} may have received more writes" "{server} 可能收到了更多写入";
    ShutdownAborted { server } "{server} no longer shuts down" "{server} 已不再关闭";
    LacksLastWrites { server, master }
        "{server} lacks the last writes of {master}" "{server} 缺少 {master} 最后的写入";
    PromotionWasAborted {} "its promotion to master was aborted" "它的提升已中止";
    AbsentAtPromotion {} "it did not answer when the group got a new master" "该组切换主节点时它没有响应";
    SyncWhenBack { reason } "{reason}: sync it when it is back" "{reason}：请在它恢复后同步它";

    // Why a server is not synced.
    SyncOverflows {}
        "its master has dropped it for the writes during the sync. Raise `client-output-buffer-limit replica` there"
        "主节点因同步期间的写入过多而断开了它。请调高主节点的 `client-output-buffer-limit replica`";
    SyncMayOverflow {}
        "its master's log says why. Usually the writes during the sync exceed `client-output-buffer-limit replica`"
        "原因见主节点的日志。通常是同步期间的写入超过了 `client-output-buffer-limit replica`";
    SyncSnapshotFails {}
        "its master's snapshots fail. Check that server's disk and log"
        "主节点的快照失败。请检查该服务器的磁盘和日志";
    SyncBreaks {}
        "the logs of both servers say why. Check the replica's disk and memory, and `repl-timeout`"
        "原因见两台服务器的日志。请检查从节点的磁盘、内存以及 `repl-timeout`";
    NoProgress { time, reason } "no progress for {time}: {reason}" "{time} 内没有进展：{reason}";
    CannotConnect {} "it cannot connect to the master: see the server's log" "它无法连接主节点：请查看该服务器的日志";
    SyncCancelled {} "an operator cancelled it before it started" "运维人员在它开始之前取消了它";
    SyncAgain { reason, quoted }
        "{reason}: retry with `codis-admin group sync --addr {quoted}`"
        "{reason}：请用 `codis-admin group sync --addr {quoted}` 重试";
    Loading { server } "{server} is loading its data" "{server} 正在加载数据";
    RestartedMeanwhile { server } "{server} has been restarted just now: try again" "{server} 刚刚重启：请重试";
    OtherProcess { server, quoted }
        "{server} has been restarted since its sync began, and may have other data. Save that first. \
         `codis-admin group sync --addr {quoted} --confirm` then replaces it"
        "{server} 在同步开始之后已重启，数据可能已不同，请先保存。\
         之后 `codis-admin group sync --addr {quoted} --confirm` 会替换它";
    OfAnotherGroup { server, group }
        "{server} has the data of group {group}: correct the address, or remove the server and add it again"
        "{server} 拥有组 {group} 的数据：请更正地址，或移除该服务器后重新添加";
    HasMoreWrites { server } "{server} has writes that the new master lacks" "{server} 拥有新主节点缺少的写入";
    HasOwnKeys { server, keys, quoted }
        "{server} did not follow the previous master and has {keys} keys of its own. Save them first. \
         `codis-admin group sync --addr {quoted} --confirm` then replaces them"
        "{server} 没有跟随原主节点，且有 {keys} 个自己的键，请先保存。\
         之后 `codis-admin group sync --addr {quoted} --confirm` 会替换它们";
    MasterFollows { server, master }
        "{server} is the group's master, but follows {master} itself" "{server} 是该组的主节点，自身却在跟随 {master}";
    MasterBeingCompared { server }
        "the group's master {server} was restarted, and its data is being compared"
        "该组的主节点 {server} 已重启，其数据正在比较中";
    Unreadable { server, release, master, newer }
        "{server} runs {release}, which cannot read the snapshots of {master} ({newer}): as a replica it would lose \
         its data and stay empty"
        "{server} 运行 {release}，无法读取 {master}（{newer}）的快照：作为从节点，它会丢失数据并一直为空";
    UpgradeFirst { reason, quoted }
        "{reason}. It was not changed. Upgrade it, then `codis-admin group sync --addr {quoted}`"
        "{reason}。它未被改动。请先升级它，再运行 `codis-admin group sync --addr {quoted}`";
    OnlySocket { server }
        "{server} is a unix socket, which replicas cannot use: let the server listen on a port too"
        "{server} 是 Unix 套接字，从节点无法使用：请让该服务器同时监听一个端口";

    // What a replaced master has that its successor lacks, and what to do with it.
    Kept { setting, reason, remedy, group, quoted }
        "it is kept{setting}, because it has {reason}. To save its data, set REDISCLI_AUTH to its password and run \
         {remedy}. To discard it, run `codis-admin group sync --addr {quoted} --confirm`. To give up the group's \
         data for it, run `codis-admin group promote --gid {group} --addr {quoted} --force`"
        "它被保留{setting}，因为它有{reason}。若要保存其数据，请将 REDISCLI_AUTH 设为它的密码并运行 {remedy}。\
         若要丢弃，请运行 `codis-admin group sync --addr {quoted} --confirm`。若要放弃该组的数据而沿用它的数据，\
         请运行 `codis-admin group promote --gid {group} --addr {quoted} --force`";
    KeptBriefly { minutes, keys, group, quoted }
        "it is kept for {minutes} minutes, because it has started from its own older data, with {keys} keys. If it \
         has crashed, wait, or run `codis-admin group sync --addr {quoted} --confirm`. If you have restored that \
         data, run `codis-admin group promote --gid {group} --addr {quoted} --force`, which gives up the \
         group's newer data"
        "它被保留 {minutes} 分钟，因为它以自己较旧的数据启动，有 {keys} 个键。如果它是崩溃了，请等待，\
         或运行 `codis-admin group sync --addr {quoted} --confirm`。如果是您恢复了这些数据，\
         请运行 `codis-admin group promote --gid {group} --addr {quoted} --force`，这会放弃该组较新的数据";
    KeptUnsaved { reason, group, quoted }
        "it is kept, because it has started from a file, and the leader cannot save that data: {reason}. If it has \
         crashed, run `codis-admin group sync --addr {quoted} --confirm`. If you have restored that data, run \
         `codis-admin group promote --gid {group} --addr {quoted} --force`, which gives up the group's newer data"
        "它被保留，因为它是从文件启动的，而领导者无法保存这些数据：{reason}。如果它是崩溃了，\
         请运行 `codis-admin group sync --addr {quoted} --confirm`。如果是您恢复了这些数据，\
         请运行 `codis-admin group promote --gid {group} --addr {quoted} --force`，这会放弃该组较新的数据";
    SaveInterrupted { reason }
        "the leader was saving its data before the sync, and will try again: {reason}"
        "领导者在同步之前保存其数据时被中断，稍后会重试：{reason}";
    NoRoomToSave { folder }
        "{folder} would take over half of the free space" "{folder} 将占用超过一半的可用空间";
    Fetch { cli } "`{cli} --rdb kept.rdb`" "`{cli} --rdb kept.rdb` 命令";
    SaveAndCopy { cli } "`{cli} SAVE`, then copy its file" "`{cli} SAVE`，再复制其文件";
    NothingExtra {} "nothing that its successor lacks" "的数据继任者都有";
    LostSeconds { seconds }
        "about {seconds} s of writes that the failover has lost" "故障转移丢失的约 {seconds} 秒的写入";
    LostPerhaps {} "writes that the failover may have lost" "故障转移可能丢失的写入";
    ExtraBytes { bytes, seconds }
        "{bytes} bytes of writes that its successor lacks, from just before the failover or the {seconds} s since"
        "继任者缺少的 {bytes} 字节写入，它们来自故障转移前夕或此后的 {seconds} 秒";
    ExtraUnknown { seconds }
        "an unknown amount of writes that its successor lacks, from just before the failover or the {seconds} s since"
        "继任者缺少的数量未知的写入，它们来自故障转移前夕或此后的 {seconds} 秒";
    OlderKeys { keys } "{keys} keys of an older file" "较旧文件中的 {keys} 个键";
    RestoredKeys { keys, successor }
        "{keys} keys of an older file that someone may have restored; its successor has {successor}"
        "较旧文件中的 {keys} 个键，该文件可能是有人恢复的；继任者有 {successor} 个键";
    KeysOfUnknownOrigin { keys } "{keys} keys of unknown age and origin" "新旧和来源均未知的 {keys} 个键";

    // Why a replica is not protected from a restarted master.
    MasterLacksUsers { server }
        "{server} does not support users, which need Redis 6.0 or newer and the command ACL"
        "{server} 不支持用户，这需要 Redis 6.0 或更新版本以及 ACL 命令";
    ReplicaLacksUsers {}
        "it does not support users, which need Redis 6.0 or newer and the command CONFIG"
        "它不支持用户，这需要 Redis 6.0 或更新版本以及 CONFIG 命令";
    HasOwnUser { user } "it follows as the user {user} of its own configuration"
        "它以自身配置中的用户 {user} 跟随主节点";
    FollowsAlias { follows, master }
        "it follows {follows}, and this group knows its master as {master}"
        "它跟随 {follows}，而该组记录的主节点是 {master}";
    FileStale { reason, quoted }
        "after a restart of its own, because its configuration file was not rewritten: {reason}. Remove `replicaof` \
         there, and run `codis-admin group acknowledge --addr {quoted}`"
        "其配置文件未被改写，因此它自身重启后不受保护：{reason}。请删除其中的 `replicaof`，\
         并运行 `codis-admin group acknowledge --addr {quoted}`";
    UserFromElsewhere { user }
        "it would no longer start if the user {user} comes from an included file or an argument"
        "如果用户 {user} 来自被包含的文件或启动参数，它将无法再启动";
    ModuleFromElsewhere { module }
        "it would no longer start if the module {module} comes from an included file or an argument"
        "如果模块 {module} 来自被包含的文件或启动参数，它将无法再启动";

    // Sentinels.
    CannotWatch { server } "sentinels cannot watch its address {server}" "哨兵无法监控地址 {server}";
    NameUnresolved { name } "the name {name} of its master cannot be resolved" "无法解析其主节点的名称 {name}";
    OptionRefused { option, reason } "its option {option} is not set: {reason}" "未能设置其选项 {option}：{reason}";
    WatchedStranger { name, reason }
        "it watched {name}, which is no group's master: {reason}" "它监控的 {name} 不是任何组的主节点：{reason}";
    NowRemoved {} "now removed" "现已移除";

    // The step of a move.
    Surveying {} "looking at the target" "正在检查目标";
    Copying {} "copying" "正在复制";
    CopyingForRules {} "copying for placement rules" "正在为放置规则复制";
    Saving {} "waiting for the target to save" "正在等待目标保存";
    AtBarrier {} "at the barrier" "正在切换";
    Paused {} "paused" "已暂停";
    Waiting {} "waiting" "等待中";
    WaitingForRules {} "waiting for placement rules" "正在等待放置规则";

    // Why a move starts again.
    PlanChanged {} "a master, the placement rules or the moves have changed" "主节点、放置规则或迁移计划已变更";
    Untracked { server }
        "{server} has run a command that may change any key, such as FLUSHALL or SWAPDB"
        "{server} 执行了可能改动任意键的命令，例如 FLUSHALL 或 SWAPDB";
    SourceFlushed { server }
        "a database of {server} was flushed during the handover: its keys are copied again"
        "{server} 的一个数据库在交接期间被清空：将重新复制其中的键";
    HandoverInterrupted {}
        "the handover was interrupted: the leader changed, or a slot was cancelled"
        "交接被中断：领导者已更换，或有槽位被取消";
    BarrierInterrupted {} "the leader changed while it was waiting for proxies" "等待代理期间领导者已更换";
    NewMasterMeanwhile { group } "group {group} got a new master meanwhile" "组 {group} 在此期间更换了主节点";
    BeganToEvict { server }
        "{server} has begun to evict any key, and may have evicted parts of keys: they are copied again"
        "{server} 已开始淘汰任意键，可能淘汰了键的一部分：将重新复制";
    Flushed { server }
        "{server} has lost copies of keys, because it was flushed: they are copied again"
        "{server} 被清空，丢失了键的副本：将重新复制";
    CopyUncertain { server }
        "{server} may lack pieces of a large key that has a time to live: it is copied again"
        "{server} 上某个设有过期时间的大键可能不完整：将重新复制";

    // Why a move waits.
    GivenUp { reason, seconds, group }
        "{reason}, for {seconds} s: the source keeps them; move them to group {group} again when it has recovered"
        "{reason}，已持续 {seconds} 秒：它们留在来源组；请在组 {group} 恢复后重新迁移";
    TooFast { server }
        "{server} writes faster than its keys can be copied: the slots move when its load is lower, or with a longer \
         barrier_deadline"
        "{server} 的写入快于键的复制：负载降低或调大 barrier_deadline 后，槽位才会迁移";
    NoRoom { server }
        "{server} has no room for the keys, and its own clients would get OOM errors: raise its maxmemory, or cancel \
         the move"
        "{server} 没有空间容纳这些键，其客户端会收到 OOM 错误：请调高其 maxmemory，或取消迁移";
    NoRoomWithoutEviction { server, group }
        "{server} would have to evict keys, which was not foreseen when the move was accepted: raise its maxmemory, \
         cancel the move, or run `codis-admin operation allow-eviction --gid {group}`"
        "{server} 将不得不淘汰键，而接受迁移时并未预见到这一点：请调高其 maxmemory、取消迁移，或运行 \
         `codis-admin operation allow-eviction --gid {group}`";
    MayEvict { server }
        "{server} may evict keys, and moves are paused: check that it has room for these slots, then run \
         `codis-admin slots resume`"
        "{server} 可能淘汰键，且迁移已暂停：请确认它能容纳这些槽位，再运行 `codis-admin slots resume`";
    TooManyConnections { count, limit }
        "copying between these groups needs more than {count} connections, but the leader may open only {limit} \
         files: raise the limit (LimitNOFILE in the systemd unit) for all members"
        "在这些组之间复制需要超过 {count} 个连接，而领导者只能打开 {limit} 个文件：\
         请为所有成员调高该限制（systemd 单元中的 LimitNOFILE）";
    KeysInTheWay { server, count, keys }
        "{server} has {count} keys in the place of keys to be copied, and they were not left by a move: {keys}. They \
         may be the only copy: save them, or cancel the move. It continues by itself if they are gone, or once \
         `status` has named a script that uses the wrong server"
        "{server} 有 {count} 个键占用了待复制键的位置，且不是迁移遗留的：{keys}。\
         它们可能没有其他副本：请保存它们，或取消迁移。这些键不在之后，\
         或 `status` 指出有脚本使用了错误的服务器之后，迁移会自行继续";
    KeysExistTwice { server, owner, count, keys }
        "{count} keys on {server} also exist on their owner {owner}: {keys}. The leader's log has \
         all names. Delete the wrong value of each on its server, and the move continues"
        "{server} 上有 {count} 个键在其所属服务器 {owner} 上也存在：{keys}。领导者的日志中有全部键名。\
         请在相应服务器上删除每个键的错误值，之后迁移会继续";
    KeysMayBeOldCopies { server, delete, keep }
        "{server} may have older data, so the keys of other groups on it may be old copies, or the only values \
         that scripts have written. On it, `{delete}` deletes all keys in slots that have moved since. When no \
         old copy is left, run `{keep}` there to keep the rest. The leader's log names the keys for which a move \
         waits"
        "{server} 的数据可能较旧，因此其上属于其他组的键可能是旧副本，也可能是脚本写入的唯一值。\
         在该服务器上执行 `{delete}` 可删除此后已迁出的槽位中的所有键。不再有旧副本之后，\
         请在该服务器上执行 `{keep}` 保留其余的键。领导者的日志会列出迁移正在等待的键";
    OlderTarget { server, source, error }
        "{server} cannot read what {source} writes ({error}), because it is an older release: move keys to servers \
         of the same release or a newer one"
        "{server} 版本较旧，无法读取 {source} 写出的数据（{error}）：请将键迁往相同或更新版本的服务器";
    ValueUnsupported { server, key, kind }
        "the release of {server} cannot hold the {kind} {key}: delete that key, or cancel the move"
        "{server} 的版本无法保存 {kind} 类型的键 {key}：请删除该键，或取消迁移";
    KeyRefused { server, key, error }
        "{server} does not take the key {key}: {error}" "{server} 不接受键 {key}：{error}";
    NoPort { server } "{server} has no port, which MIGRATE needs" "{server} 没有 MIGRATE 所需的端口";
    NoLongerMaster { server } "{server} is no longer a master" "{server} 已不是主节点";
    NoBacklog { server }
        "{server} keeps no replication backlog, which moves need: check its repl-backlog-size"
        "{server} 没有迁移所需的复制积压缓冲区：请检查其 repl-backlog-size";
    UnlikeRedis { server, command }
        "{server} does not answer {command} as Redis does" "{server} 对 {command} 的回复与 Redis 不同";
    IndexStays { index, database, server }
        "the search index {index} of database {database} cannot leave {server}: leave the database there, or drop \
         the index and create it again after the move"
        "数据库 {database} 的搜索索引 {index} 无法离开 {server}：请将该数据库留在原处，或删除索引并在迁移后重新创建";
    RuleStays { key, database, server }
        "the time series {key} of database {database} has a compaction rule, which cannot leave {server}: cancel the \
         move with `codis-admin slots cancel`. Or run TS.DELETERULE, which drops the open bucket, and create the rule \
         again after the move"
        "数据库 {database} 的时间序列 {key} 带有压缩规则，该规则无法离开 {server}：请用 `codis-admin slots cancel` 取消迁移。\
         或者执行 TS.DELETERULE（这会丢弃尚未结束的时间桶），并在迁移后重新创建规则";
    LibraryConflicts { server, library, source }
        "{server} has other code for the function library {library} than {source}: send a proxy FUNCTION LOAD REPLACE \
         with the right code, and the move continues"
        "{server} 上函数库 {library} 的代码与 {source} 不同：请向代理发送带有正确代码的 FUNCTION LOAD REPLACE，之后迁移会继续";
    CommandMissing { server, command }
        "{server} does not support {command}, which moves need: keep it under its own name (rename-command)"
        "{server} 不支持迁移所需的 {command}：请保留该命令的原名（rename-command）";
    HoldsOtherGroup { server, other, group }
        "{server} holds the data of group {other}, not of group {group}"
        "{server} 持有组 {other} 而非组 {group} 的数据";
    NotCompared { server }
        "{server} was restarted, and its data has yet to be compared with its replicas"
        "{server} 已重启，其数据尚未与从节点比较";
    OtherTerm { server, held, term, quoted }
        "{server} was last used by the leader of term {held}, but this leader has term {term}. If no newer leader \
         and no other metadata group uses it, `codis-admin group take-over --addr {quoted}`"
        "{server} 上次由任期 {held} 的领导者使用，而本领导者的任期为 {term}。如果没有更新的领导者或其他元数据组使用它，\
         请运行 `codis-admin group take-over --addr {quoted}`";
    SameServer { server, other }
        "{server} is the same server as {other}: correct the host names, or remove it from one of the groups"
        "{server} 与 {other} 是同一台服务器：请更正主机名，或将其从其中一个组移除";
    RulesPaused {} "moves are paused (migration_disabled)" "迁移已暂停（migration_disabled）";
    RulesAwaitOwners {} "the owners of some slots are in doubt" "部分槽位的归属尚不确定";
    RulesAwaitSlots {} "slots that move, and what moves have left, go first" "需要先完成槽位迁移并清理其遗留的键";
    RulesAwaitMaster {} "the master of a group is being changed" "有组正在切换主节点";
    RulesLackGroups {}
        "some slots belong to no group, so their keys have no place: assign them"
        "部分槽位不属于任何组，其键无处存放：请分配它们";

    // Why moved keys are not safe at their target.
    ReplicaInMaintenance { server, replica }
        "{server} waits for the end of the maintenance of its replica {replica}, which has to confirm the keys"
        "{server} 正在等待其从节点 {replica} 的维护结束，因为这些键需要由它确认";
    NoReplicaOnline { server, group, quoted }
        "{server} has no replica online that could confirm the keys: start or sync its replica, or remove it with \
         `codis-admin group del --gid {group} --addr {quoted} --confirm`, or accept the risk with \
         `codis-admin config set migration_durability=none`"
        "{server} 没有可以确认这些键的在线从节点：请启动或同步其从节点，\
         或用 `codis-admin group del --gid {group} --addr {quoted} --confirm` 移除它，\
         或用 `codis-admin config set migration_durability=none` 接受风险";
    TooFewReplicas { server } "{server} has fewer replicas than write_acks" "{server} 的从节点少于 write_acks";
    ReplicaSkipped { server }
        "{server} has skipped commands of its master: upgrade and sync it"
        "{server} 跳过了主节点的部分命令：请升级并同步它";
    ReplicaUnlinked { server }
        "{server} has no link to its master, and lacks the moved keys" "{server} 与主节点没有连接，且缺少迁入的键";
    ReplicasStuck { server }
        "{server} has received keys, but its replicas did not catch up: repair them, or remove them from the group"
        "{server} 已收到键，但其从节点没有跟上：请修复它们，或将其移出该组";
    ReplicasLate { server, time }
        "{server} has received keys, but its replicas did not catch up within {time} (migration_durability)"
        "{server} 已收到键，但其从节点未在 {time} 内跟上（migration_durability）";
    AcksLate { server, time }
        "{server} has received keys, but enough replicas did not catch up within {time} (write_acks)"
        "{server} 已收到键，但 {time} 内跟上的从节点不足（write_acks）";
    AofLate { server, time }
        "{server} has received keys, but its append-only file did not catch up within {time} (migration_durability)"
        "{server} 已收到键，但其 AOF 文件未在 {time} 内跟上（migration_durability）";
    CannotSave { server, reason }
        "{server} cannot save the keys that their source has on disk ({reason}): see its log and repair it, or \
         accept the risk with `codis-admin config set migration_durability=none`"
        "{server} 无法保存来源已写入磁盘的键（{reason}）：请查看其日志并修复，\
         或用 `codis-admin config set migration_durability=none` 接受风险";
    SnapshotFails {} "BGSAVE has failed" "BGSAVE 失败";
    AofFails {} "writing its append-only file fails" "写入 AOF 文件失败";

    // Why old copies are kept.
    NotChecked { group }
        "the leader has yet to check them, after any other moves from group {group}"
        "领导者将在组 {group} 的其他迁出完成后检查它们";
    OwnerSaves { server } "{server} is writing them to its disk" "{server} 正在将它们写入磁盘";
    OwnerReplicates { group } "the replicas of group {group} copy them" "组 {group} 的从节点正在复制它们";
    OwnerChanges { group } "the master of group {group} is changing" "组 {group} 正在切换主节点";
    OwnerOffline {} "their slots are offline: assign them to a group" "其槽位已离线：请分配给一个组";
    OwnerWithoutServers { group, remedy } "group {group} has no servers. {remedy}" "组 {group} 没有服务器。{remedy}";
    OwnerLost { server, reason, remedy }
        "{server} may have lost keys in a restart or failover since the move: {reason}. {remedy}"
        "{server} 可能在迁移之后的重启或故障转移中丢失了键：{reason}。{remedy}";
    LacksKey { key, database } "it lacks {key} (db {database})" "它缺少 {key}（数据库 {database}）";
    OlderValues {} "it may have older values" "它的值可能较旧";
    CopyByHand { server }
        "Copy the keys from {server}, which may have the only copy. After that, migration_durability=none deletes them"
        "请从 {server} 复制这些键，它们可能没有其他副本。之后 migration_durability=none 会删除它们";
    ServeOldCopies { group, slots }
        "To serve the old copies, take the slots offline and assign them to group {group}; they lack all writes \
         since the move, and some are gone if their deletion had begun. To keep the present data, save them; \
         migration_durability=none then deletes them. The slots are {slots}"
        "若要使用旧副本，请将这些槽位下线并分配给组 {group}；它们缺少迁移之后的所有写入，如果删除已经开始，部分键已不存在。\
         若要保留当前数据，请先保存旧副本，之后 migration_durability=none 会将其删除。这些槽位是 {slots}";
    AwaitsOwner { group }
        "group {group} keeps old copies of the keys until their owner has saved them"
        "组 {group} 会保留这些键的旧副本，直到其所有者保存完毕";

    // After a backup of the state was restored.
    AtBarrierInBackup {}
        "it was at its barrier when the restored backup was taken" "所恢复的备份创建时，它正处于屏障阶段";
    CheckMaster { reason } "{reason}: check which server is the master" "{reason}：请确认哪台服务器是主节点";
    CheckMasterAndSync { reason }
        "{reason}: check which server is the master, and sync this one again"
        "{reason}：请确认哪台服务器是主节点，并重新同步此服务器";
}
