//! Every problem: code, arguments, severity, effect on clients, remedy, English and Chinese text.
//!
//! The arguments `group`, `server`, `sentinel`, `member` and `proxy` are the subject. Only they may
//! be missing in the texts. Codes and arguments are public: add them, but never rename them.
//!
//! The effect of a server's risk is that of a master with slots. `status` makes it an outage there,
//! and gives it no effect on other servers.

use crate::{Effect, Remedy, Severity};

table! { (Severity, Effect, Remedy);
    // A server differs from the state.
    ServerUnchecked { role, server, group } Risk Unknown CheckServer
        "{role} {server} of group {group} has not been checked yet"
        "组 {group} 的{role} {server} 尚未被查询";
    ServerSilent { role, server, group, reason } Risk Errors CheckServer
        "{role} {server} of group {group} does not answer ({reason})"
        "组 {group} 的{role} {server} 没有响应（{reason}）";
    ServerRefuses { role, server, group, command, reason } Risk Errors CheckServer
        "{role} {server} of group {group} answered {command} with an error: {reason}"
        "组 {group} 的{role} {server} 对 {command} 返回了错误：{reason}";
    ServerBusy { role, server, group } Risk Errors CheckServer
        "{role} {server} of group {group} runs a script that does not end, and refuses all requests. Send it SCRIPT \
         KILL or FUNCTION KILL"
        "组 {group} 的{role} {server} 正在运行一个迟迟不结束的脚本，并拒绝所有请求。\
         请向它发送 SCRIPT KILL 或 FUNCTION KILL";
    ServerOverloaded { role, server, group, waiting, commands, clients } Risk Delays CheckServer
        "{role} {server} of group {group} is overloaded, and {waiting} clients wait for it in proxies. It spends its \
         time on {commands}, for {clients}. Make these requests cheaper or rarer, or move slots to other groups"
        "组 {group} 的{role} {server} 已过载，{waiting} 个客户端正在代理中等待它。它的时间花在 {commands} 上，\
         来自 {clients}。请降低这些请求的开销或频率，或将槽位迁移到其他组";
    ServerSlow { role, server, group } Risk Delays CheckServer
        "{role} {server} of group {group} answers late, but spends little time on the requests of proxies. Check its \
         SLOWLOG and CLIENT LIST for direct clients, and its CPU, disk and network"
        "组 {group} 的{role} {server} 响应迟缓，但它花在代理请求上的时间很少。请通过 SLOWLOG 和 CLIENT LIST \
         查找直连客户端，并检查其 CPU、磁盘和网络";
    ServerAtMaxclients { role, server, group } Risk Errors CheckServer
        "{role} {server} of group {group} has reached its maxclients: the leader cannot check it, and requests that \
         need a new connection fail. Raise it"
        "组 {group} 的{role} {server} 已达到 maxclients：领导者无法检查它，需要新连接的请求会失败。请调高该值";
    MasterRefusesPassword { server, group, proxies } Risk Errors CheckServer
        "requests that need a new connection fail at {proxies}, such as BLPOP and WATCH: the master {server} of group \
         {group} refuses their product_auth. Give both the same password"
        "{proxies} 上需要新连接的请求（如 BLPOP 和 WATCH）会失败：组 {group} 的主节点 {server} 拒绝了它们的 \
         product_auth。请让两者使用相同的密码";
    MasterAtMaxclients { server, group, proxies } Risk Errors CheckServer
        "requests that need a new connection fail at {proxies}, such as BLPOP and WATCH: the master {server} of group \
         {group} has reached its maxclients. Raise it"
        "{proxies} 上需要新连接的请求（如 BLPOP 和 WATCH）会失败：组 {group} 的主节点 {server} 已达到 maxclients。\
         请调高该值";
    MasterIsReplica { server, group, follows } Risk Errors CheckServer
        "master {server} of group {group} follows {follows}, but should be a master"
        "组 {group} 的主节点 {server} 正在跟随 {follows}，但它应当是主节点";
    ReplicaDeposed { server, group, master, time, reason } Risk None CheckServer
        "replica {server} of group {group} will become a replica of {master} as soon as it answers: start it. It \
         was replaced at {time}: {reason}"
        "组 {group} 的从节点 {server} 恢复响应后会成为 {master} 的从节点：请启动它。它于 {time} 被替换，原因：{reason}";
    ReplicaAwaitsSync { server, group, master } Risk None CheckServer
        "replica {server} of group {group} is a master, but should follow {master}. The leader is comparing their \
         data, and syncs it if nothing would be lost"
        "组 {group} 的从节点 {server} 目前是主节点，但应当跟随 {master}。领导者正在比较两者的数据，\
         若不会丢失数据就会同步它";
    ReplicaIsMaster { server, group, master, quoted } Risk None SyncServer
        "replica {server} of group {group} is a master, but should follow {master}. It may have the only copy of \
         its keys, so save them first. `codis-admin group sync --addr {quoted} --confirm` then replaces its data"
        "组 {group} 的从节点 {server} 目前是主节点，但应当跟随 {master}。它的键可能没有其他副本，\
         请先保存。之后 `codis-admin group sync --addr {quoted} --confirm` 会替换它的数据";
    ReplicaIsMasterAndUnsynced { server, group, master, reason } Risk None CheckServer
        "replica {server} of group {group} is a master, but should follow {master}: {reason}"
        "组 {group} 的从节点 {server} 目前是主节点，但应当跟随 {master}：{reason}";
    ReplicaIsMasterWhileMasterWaits { server, group, master } Risk None CheckServer
        "replica {server} of group {group} is a master, but should follow {master}, which serves no clients yet"
        "组 {group} 的从节点 {server} 目前是主节点，但应当跟随 {master}，而后者尚未为客户端服务";
    ReplicaIsMasterWhileMasterSilent { server, group, master } Risk None CheckServer
        "replica {server} of group {group} is a master, but should follow {master}, which does not answer"
        "组 {group} 的从节点 {server} 目前是主节点，但应当跟随 {master}，而后者没有响应";
    ReplicaStrays { server, group, follows, master, quoted } Risk None SyncServer
        "replica {server} of group {group} follows {follows}, but should follow {master}. Save its keys unless they \
         are elsewhere too. `codis-admin group sync --addr {quoted} --confirm` then replaces its data"
        "组 {group} 的从节点 {server} 正在跟随 {follows}，但应当跟随 {master}。若它的键没有其他副本，\
         请先保存。之后 `codis-admin group sync --addr {quoted} --confirm` 会替换它的数据";
    ReplicaAwaitsMaster { server, group, follows, master } Risk None CheckServer
        "replica {server} of group {group} follows {follows}, but should follow {master}. The leader is correcting that"
        "组 {group} 的从节点 {server} 正在跟随 {follows}，但应当跟随 {master}。领导者正在纠正";
    ReplicaStraysWhileMasterWaits { server, group, follows, master } Risk None CheckServer
        "replica {server} of group {group} follows {follows}, but should follow {master}, which serves no clients yet"
        "组 {group} 的从节点 {server} 正在跟随 {follows}，但应当跟随 {master}，而后者尚未为客户端服务";
    ReplicaStraysWhileMasterSilent { server, group, follows, master } Risk None CheckServer
        "replica {server} of group {group} follows {follows}, but should follow {master}, which does not answer"
        "组 {group} 的从节点 {server} 正在跟随 {follows}，但应当跟随 {master}，而后者没有响应";
    ReplicaDisconnected { server, group } Risk None CheckServer
        "replica {server} of group {group} has lost the connection to its master"
        "组 {group} 的从节点 {server} 与主节点失去连接";
    ReplicaUnsynced { server, group, reason } Risk None CheckServer
        "replica {server} of group {group} could not be synced: {reason}"
        "组 {group} 的从节点 {server} 同步失败：{reason}";
    ReplicaIncomplete { server, group, quoted } Risk None CheckServer
        "replica {server} of group {group} lacks writes, because it could not run commands of its master: see its \
         log. Give it the master's release, modules and commands, then run `codis-admin group sync --addr {quoted}`"
        "组 {group} 的从节点 {server} 未能执行主节点的部分命令，因而缺少写入：请查看其日志。\
         请使其版本、模块和命令与主节点一致，再运行 `codis-admin group sync --addr {quoted}`";
    MoreServers { count } Risk Unknown ListGroups
        "{count} more servers have problems: see codis-admin group list"
        "另有 {count} 台服务器存在问题：请查看组列表";

    // A server answers, but is degraded.
    ServerLoading { role, server, group, percent } Risk Errors CheckServer
        "{role} {server} of group {group} is loading its data ({percent} %) and answers no requests"
        "组 {group} 的{role} {server} 正在加载数据（{percent} %），不响应请求";
    ReplicaLags { role, server, group, seconds, bytes } Risk None CheckServer
        "{role} {server} of group {group} is {seconds} s and {bytes} bytes behind its master"
        "组 {group} 的{role} {server} 落后主节点 {seconds} 秒、{bytes} 字节";
    SyncRepeats { server, group, count, reason } Risk None CheckServer
        "replica {server} of group {group} has started its full sync {count} times without finishing it: {reason}"
        "组 {group} 的从节点 {server} 已开始全量同步 {count} 次，但都没有完成：{reason}";
    SnapshotStalled { role, server, group, seconds } Risk None CheckServer
        "{role} {server} of group {group} writes a snapshot that has shown no progress for {seconds} s. Until it \
         ends, the server saves nothing and syncs no replica. Check its disk, and kill its child process if that hangs"
        "组 {group} 的{role} {server} 正在写入的快照已有 {seconds} 秒没有进展。在它结束之前，该服务器无法保存数据，\
         也无法同步从节点。请检查其磁盘；若其子进程已挂起，请终止该进程";
    ServerOutOfMemory { role, server, group, used, max, policy } Risk WriteErrors CheckServer
        "{role} {server} of group {group} refuses writes (OOM): it uses {used} bytes, its maxmemory is {max} and its \
         policy {policy} finds no key to evict. Raise its maxmemory, or add a group"
        "组 {group} 的{role} {server} 拒绝写入（OOM）：已用 {used} 字节，maxmemory 为 {max}，策略 {policy} 没有可淘汰的键。\
         请调高其 maxmemory，或添加一个组";
    ServerLacksReplicas { role, server, group, count, wanted } Risk WriteErrors CheckServer
        "{role} {server} of group {group} refuses writes (NOREPLICAS): {count} replicas keep up, \
         min-replicas-to-write is {wanted}"
        "组 {group} 的{role} {server} 拒绝写入（NOREPLICAS）：{count} 个从节点跟得上，\
         而 min-replicas-to-write 为 {wanted}";
    ServerAofFailed { role, server, group } Risk WriteErrors CheckServer
        "{role} {server} of group {group} refuses writes (MISCONF): it cannot write its append-only file; see its log"
        "组 {group} 的{role} {server} 拒绝写入（MISCONF）：无法写入 AOF 文件，请查看其日志";
    ServerSnapshotFailed { role, server, group } Risk WriteErrors CheckServer
        "{role} {server} of group {group} refuses writes (MISCONF): its last snapshot failed; see its log"
        "组 {group} 的{role} {server} 拒绝写入（MISCONF）：上一次快照失败，请查看其日志";

    // The setup of a server.
    PasswordOverridden { server, group } Risk None CheckServer
        "{server} ignores its requirepass, because its default user has another password or none: remove the line \
         `user default` from its configuration and restart it, or make both the same"
        "{server} 忽略了 requirepass，因为其默认用户的密码不同或没有密码：请从配置中删除 `user default` 一行并重启，\
         或将两者设为相同";
    AclMissing { server, group } Note None CheckServer
        "{server} lacks a guarantee, because it does not allow ACL (Redis 6.0 or newer): eviction or a flush removes \
         its fence for up to a second, and replicas are not protected from a restarted master"
        "{server} 不允许 ACL（需要 Redis 6.0 或更新版本），因此缺少保障：淘汰或清空会使其屏障消失最多一秒，\
         且主节点重启时从节点不受保护";
    ConfigMissing { server, group } Note None CheckServer
        "{server} lacks a guarantee, because it does not allow CONFIG: replicas are not protected from a restarted \
         master, and it needs masterauth in its configuration file if the servers have a password"
        "{server} 不允许 CONFIG，因此缺少保障：主节点重启时从节点不受保护；\
         如果服务器设有密码，其配置文件中需要 masterauth";
    AclAndConfigMissing { server, group } Note None CheckServer
        "{server} lacks a guarantee, because it does not allow ACL and CONFIG: eviction or a flush removes its fence \
         for up to a second, replicas are not protected from a restarted master, and it needs masterauth in its \
         configuration file if the servers have a password"
        "{server} 不允许 ACL 和 CONFIG，因此缺少保障：淘汰或清空会使其屏障消失最多一秒；主节点重启时从节点不受保护；\
         如果服务器设有密码，其配置文件中需要 masterauth";
    FileOutdated { server, group } Note None CheckServer
        "{server} is a master, but its configuration file could not be rewritten, and may make it follow its former \
         master after a restart: remove `replicaof` there"
        "{server} 是主节点，但其配置文件未能改写，重启后可能跟随原主节点：请删除其中的 `replicaof`";
    ProtectionSaved { server, group, quoted } Risk None CheckServer
        "CONFIG REWRITE or ACL SAVE has saved the user codis-replica on {server}, and Codis cannot save again. If it \
         restarts empty as a master, its replicas lose their data too. Remove that user's line from its file, then \
         run `codis-admin group acknowledge --addr {quoted}`"
        "CONFIG REWRITE 或 ACL SAVE 已在 {server} 上保存了用户 codis-replica，而 Codis 无法重新保存。\
         如果它作为主节点重启后没有数据，其从节点也会丢失数据。请从其文件中删除该用户所在的行，\
         然后运行 `codis-admin group acknowledge --addr {quoted}`";
    StartsAsReplica { server, group, quoted } Risk None CheckServer
        "{server} was started with `replicaof`, which Codis cannot change there: after a restart, it may replace its \
         data with that of a former or empty master. Remove `replicaof` from its arguments and files, because Codis \
         makes replicas itself. Then, or to accept the risk, run `codis-admin group acknowledge --addr {quoted}`"
        "{server} 启动时带有 `replicaof`，而 Codis 无法修改它：重启后，它可能用原主节点或空主节点的数据覆盖自己。\
         Codis 会自行设置从节点，请从其参数和文件中删除 `replicaof`。\
         删除之后，或愿意接受此风险时，请运行 `codis-admin group acknowledge --addr {quoted}`";
    MayStartAsReplica { server, group, quoted } Note None CheckServer
        "{server} was started with `replicaof`. Codis can update at most its main file. If the setting is an \
         argument or in an included file, remove it: after a restart, the server may copy a former master. \
         `codis-admin group acknowledge --addr {quoted}` ends this note"
        "{server} 启动时带有 `replicaof`。Codis 至多只能更新其主配置文件。如果该设置来自参数或被包含的文件，请删除它：\
         否则重启后它可能复制原主节点。`codis-admin group acknowledge --addr {quoted}` 可关闭此提示";
    FileRewritten { server, group } Note None CheckServer
        "{server} has had its configuration file rewritten by the leader. The line `user default` there overrides \
         requirepass: remove it when you change the password"
        "{server} 的配置文件已被领导者改写。其中的 `user default` 一行优先于 requirepass：修改密码时请删除该行";
    RepliesLimited { server, group, setting, value } Risk None CheckServer
        "{server} closes connections with large replies ({setting}), on which proxies have the requests of many \
         clients: set {setting} to \"{value}\" there, and limit clients at the proxies (session_output_hard, \
         maxmemory_clients)"
        "{server} 会关闭回复过大的连接（{setting}），而代理在这些连接上承载许多客户端的请求：请将其 {setting} 设为 \
         \"{value}\"，并在代理上限制客户端（session_output_hard、maxmemory_clients）";
    MessagesLimited { server, group, setting, value } Risk None CheckServer
        "{server} closes connections with large messages ({setting}), on which proxies have the subscriptions of many \
         clients: set {setting} to \"{value}\" there, and limit clients at the proxies (session_output_hard, \
         maxmemory_clients)"
        "{server} 会关闭消息过大的连接（{setting}），而代理在这些连接上承载许多客户端的订阅：请将其 {setting} 设为 \
         \"{value}\"，并在代理上限制客户端（session_output_hard、maxmemory_clients）";
    ServerSettingRefused { server, group, setting, reason } Risk None CheckServer
        "{server} refuses {setting}, which all servers should have ({reason}): allow CONFIG there, or change or remove \
         the setting with `codis-admin config servers`"
        "{server} 拒绝了所有服务器都应具有的设置 {setting}（{reason}）：请在该服务器上允许 CONFIG，\
         或用 `codis-admin config servers` 修改或移除该设置";
    ClientCommandMissing { server, group, reason } Risk Errors CheckServer
        "{server} answers CLIENT with an error ({reason}), which proxies and this group need: take `rename-command \
         CLIENT` out of its configuration, or allow the command to the default user, and restart it"
        "{server} 对 CLIENT 返回了错误（{reason}），而代理和元数据组需要此命令：请从配置中删除 \
         `rename-command CLIENT`，或允许默认用户使用此命令，然后重启";
    ForeignMarks { server, group, fence, order, epoch, quoted } Risk Errors TakeOver
        "{server} holds a fence of epoch {fence} and an order of {order}, this group is at epoch {epoch}: they are of \
         another metadata group, and shut out proxies and changes of this one. If that group does not use the server \
         any more, `codis-admin group take-over --addr {quoted}` shows what it has left, and clears it"
        "{server} 上的屏障版本为 {fence}、指令版本为 {order}，而本元数据组的版本为 {epoch}：它们属于另一个元数据组，\
         会拒绝本组的代理和变更。如果那个组已不再使用此服务器，\
         `codis-admin group take-over --addr {quoted}` 可查看并清除其遗留内容";
    NamesUnresolved { names, reason } Risk None None
        "the leader cannot resolve {names} ({reason}), and keeps the last addresses that it knows. Check the name \
         server: no server can be found at a new address. A replica may hang while it resolves a name, so restart none"
        "领导者无法解析 {names}（{reason}），仍在使用已知的最后地址。请检查域名服务器：目前无法在新地址上找到服务器。\
         从节点解析名称时可能停止响应，请勿重启它们";
    NamesUnresolvedAtProxies { names, proxies, reason } Risk None None
        "{names} cannot be resolved at {proxies} ({reason}), where the last known addresses stay in use. Check the \
         name server: no server can be found at a new address"
        "{proxies} 无法解析 {names}（{reason}），仍在使用已知的最后地址。请检查域名服务器：目前无法在新地址上找到服务器";
    AdminPortsUnreached { proxies, addresses } Risk None None
        "{proxies} cannot reach the admin ports of other proxies at {addresses}. A proxy that is then cut off from the \
         metadata group shows old nodes on its cluster and Sentinel ports, so listings and flushes miss keys. Check \
         the firewall, admin_addr and --host-admin"
        "{proxies} 无法访问其他代理位于 {addresses} 的管理端口。此时若某个代理与元数据组断开，它的集群端口和哨兵端口会\
         显示过时的节点，导致列举和清空操作遗漏键。请检查防火墙、admin_addr 和 --host-admin";
    ServerTwice { server, group, other, other_group } Risk None CheckServer
        "{server} of group {group} and {other} of group {other_group} lead to one server: slots cannot move, and no \
         server can be synced or promoted there. Correct the host names, or remove the wrong address from its group"
        "组 {group} 的 {server} 与组 {other_group} 的 {other} 指向同一台服务器：槽位无法迁移，也无法同步或提升服务器。\
         请更正主机名，或将错误的地址移出其组";

    // What the leader finds, or cannot do, on servers.
    MasterDown { server, group, reason, obstacle } Risk Errors CheckServer
        "the master {server} of group {group} is down: {reason}; {obstacle}"
        "组 {group} 的主节点 {server} 已宕机：{reason}；{obstacle}";
    FailoverWaits { server, group, successor, quoted } Risk Errors CheckServer
        "the master {server} of group {group} is down, and {successor} was not in sync, so it may lack acknowledged \
         writes. The group waits until a server with these writes returns. To continue without them, run \
         `codis-admin group promote --gid {group} --addr {quoted} --force`"
        "组 {group} 的主节点 {server} 已宕机，而 {successor} 未处于同步状态，可能缺少已确认的写入。\
         该组将等待拥有这些写入的服务器恢复。若要放弃这些写入并继续，\
         请运行 `codis-admin group promote --gid {group} --addr {quoted} --force`";
    MasterSuspected { server, group, reason } Risk Unknown CheckServer
        "the master {server} of group {group}: {reason}"
        "组 {group} 的主节点 {server}：{reason}";
    MasterCutOffFromProxies { server, group, count, total } Risk Errors CheckServer
        "the master {server} of group {group}: it answers the leader, but not {count} of the {total} proxies that use \
         it, whose clients get errors. Check the network, the password and `maxclients`; the logs of the proxies have \
         the reason"
        "组 {group} 的主节点 {server} 响应领导者，但不响应使用它的 {total} 个代理中的 {count} 个，\
         这些代理的客户端会收到错误。请检查网络、密码和 `maxclients`；原因见代理的日志";
    MasterCutOffFromLeader { server, group, reason } Risk None CheckServer
        "the master {server} of group {group}: {reason}. Nothing is changed, because the fault is in this member's \
         network; another member should lead"
        "组 {group} 的主节点 {server}：{reason}。故障出在此成员的网络，因此不做变更；应由其他成员担任领导者";
    MasterAwaitsSentinels { server, group } Risk Errors CheckServer
        "the master {server} of group {group}: it does not answer, and its sentinels have not replaced it yet"
        "组 {group} 的主节点 {server} 没有响应，哨兵尚未替换它";
    MasterAwaitsReplica { server, group, reason } Risk Errors CheckServer
        "the master {server} of group {group} was restarted, and serves no clients yet, because a replica may have \
         more data: {reason}"
        "组 {group} 的主节点 {server} 已重启，尚未为客户端服务，因为某个从节点可能有更多数据：{reason}";
    RestartedMasterResumes { server, group, seconds } Risk Errors CheckGroup
        "the master {server} of group {group} was restarted, and waits for replicas that may have more data. The \
         group serves again by itself when they are back, or in {seconds} s at the latest."
        "组 {group} 的主节点 {server} 已重启，正在等待可能有更多数据的从节点。它们恢复后，或最迟 {seconds} 秒后，\
         该组会自行恢复服务。";
    MasterOutdated { server, group, holder, tick, holder_tick, quoted } Risk Errors CheckServer
        "the master {server} of group {group}: it was restarted with less data than {holder} has (their write \
         counters are {tick} and {holder_tick}). No client can use it, and no replica copies it. \
         `codis-admin group promote --gid {group} --addr {quoted} --force` continues with the data of {holder}; to \
         continue without it, remove the replicas from the group"
        "组 {group} 的主节点 {server} 重启后数据少于 {holder}（两者的写入计数分别为 {tick} 和 {holder_tick}）。\
         客户端无法使用它，从节点也不会复制它。`codis-admin group promote --gid {group} --addr {quoted} --force` \
         可沿用 {holder} 的数据；如要放弃这些数据，请将从节点移出该组";
    MasterNotAdmitted { server, group, reason } Risk Errors CheckGroup
        "clients cannot use the master of group {group} yet: {reason}"
        "客户端尚不能使用组 {group} 的主节点：{reason}";
    MasterOfAnotherGroup { server, group, other_group } Risk Errors CheckServer
        "{server} is the master of group {group}, but leads to a server of group {other_group}. This ends when its \
         name has followed its server. If it lasts, correct the host name"
        "{server} 是组 {group} 的主节点，却指向组 {other_group} 的服务器。名称更新之后，此问题即消失。\
         若持续存在，请更正主机名";
    ReplicaOfAnotherGroup { server, group, other_group } Risk None CheckServer
        "replica {server} of group {group} leads to a server of group {other_group}, and is not used. This ends when \
         its name has followed its server. If it lasts, correct the host name, or remove the address from group {group}"
        "组 {group} 的从节点 {server} 指向组 {other_group} 的服务器，因此不会被使用。名称更新之后，此问题即消失。\
         若持续存在，请更正主机名，或将此地址移出组 {group}";
    ServerIsAnother { role, server, group, other, other_group } Risk Errors CheckServer
        "{role} {server} of group {group} leads to the server {other} of group {other_group}, and is not used: \
         correct the host name, or start the server"
        "组 {group} 的{role} {server} 指向组 {other_group} 的服务器 {other}，因此不会被使用：\
         请更正主机名，或启动该服务器";
    ServerIsForeign { role, server, group } Risk Errors CheckServer
        "{role} {server} of group {group} leads to a server that neither has the group's data nor announces this \
         name, and is not used: correct the host name, or the server's replica-announce-ip"
        "组 {group} 的{role} {server} 指向的服务器既没有该组的数据，也没有通告此名称，因此不会被使用：\
         请更正主机名，或该服务器的 replica-announce-ip";
    MasterUnidentified { server, group, seconds } Risk Errors CheckGroup
        "the master {server} of group {group} was restarted empty, together with servers of other groups. It serves \
         in {seconds} s at the latest, because their names may be outdated. With its name as replica-announce-ip, \
         it would not wait"
        "组 {group} 的主节点 {server} 与其他组的服务器同时重启，且没有数据。它们的名称可能已过时，\
         因此它最迟 {seconds} 秒后才提供服务。若将其名称设为 replica-announce-ip，则无需等待";
    ServersExchanged { server, group, other, other_group } Note None ListGroups
        "{server} has moved to group {group}, and {other} to group {other_group}: their names had led to each other's \
         servers, and the data stays where it is. Check the placement of the groups. With its name as \
         replica-announce-ip, no server is taken for another"
        "{server} 已转入组 {group}，{other} 已转入组 {other_group}：它们的名称曾指向对方的服务器，而数据保持原位。\
         请检查各组的分布。若将名称设为 replica-announce-ip，服务器就不会被认错";
    SpareExchanged { server, group, other } Note None ListGroups
        "{server} has moved to group {group}, and {other} to the pool: their names had led to each other's servers, \
         and the data stays where it is. Check the placement of the group. With its name as replica-announce-ip, no \
         server is taken for another"
        "{server} 已转入组 {group}，{other} 已转入备用池：它们的名称曾指向对方的服务器，而数据保持原位。\
         请检查该组的分布。若将名称设为 replica-announce-ip，服务器就不会被认错";
    MasterDataElsewhere { server, group, other } Risk Errors CheckGroup
        "the master {server} of group {group} was restarted without its data, and {other} leads to a server that has \
         it. The group serves when these names have followed their servers. To continue without that data, remove \
         {other}"
        "组 {group} 的主节点 {server} 重启后没有数据，而 {other} 指向的服务器拥有这些数据。\
         这些名称更新之后，该组即恢复服务。如要放弃这些数据，请移除 {other}";
    ReplicaLinkedElsewhere { server, group, master } Risk None CheckServer
        "replica {server} of group {group} has a link to another server than its master {master}. The leader makes \
         it reconnect. If this lasts, check how its machine resolves that name"
        "组 {group} 的从节点 {server} 连接的不是它的主节点 {master}。领导者会让它重新连接。\
         若此情况持续，请检查其所在机器如何解析该名称";
    MasterDemoted { server, group, follows } Risk Errors CheckServer
        "{server} is the master of group {group}, but follows {follows}: make it a master again with REPLICAOF NO ONE"
        "{server} 是组 {group} 的主节点，却在跟随 {follows}：请用 REPLICAOF NO ONE 使其重新成为主节点";
    SuccessorTwice { server, group, successor, reason } Risk Errors CheckGroup
        "group {group}: {successor} replaces its master {server}: {reason}; but that server has another address in \
         the groups too: see the warnings"
        "组 {group}：{successor} 应接替主节点 {server}：{reason}；但该服务器在组中还有另一个地址：请查看其他问题";
    FenceNotRenewed { server, group, reason } Risk None CheckServer
        "cannot renew the fence: {reason}"
        "无法更新屏障：{reason}";
    ReplicaUnprotected { server, group, reason } Risk None CheckServer
        "{server} of group {group} is not protected: if its master is restarted without its data, it copies that. \
         The cause: {reason}"
        "组 {group} 的 {server} 未受保护：如果主节点重启后丢失数据，它会复制空数据。原因：{reason}";
    ScriptRunning { server, group, reason } Risk None CheckServer
        "{server} cannot follow its successor, because it still runs the script for which it was replaced: {reason}. \
         Send it SHUTDOWN NOSAVE, and start it again"
        "{server} 无法跟随其继任者，因为它仍在运行导致其被替换的脚本：{reason}。请向它发送 SHUTDOWN NOSAVE 后重新启动";
    SentinelOutOfSync { sentinel, reason } Risk None ListSentinels
        "the sentinel {sentinel} is out of sync: {reason}"
        "哨兵 {sentinel} 未同步：{reason}";

    // Outages of groups. Each sums up the findings about the group's servers.
    OnlyServerDown { server, group } Outage Errors CheckServer
        "{server}, the only server of group {group}, is down. Start it."
        "组 {group} 唯一的服务器 {server} 已宕机。请启动它。";
    // One server may not be enough: without an append-only file, it waits for the others.
    BothServersDown { group } Outage Errors CheckGroup
        "both servers of group {group} are down. Start them."
        "组 {group} 的两台服务器都已宕机。请启动它们。";
    AllServersDown { group, count } Outage Errors CheckGroup
        "all {count} servers of group {group} are down. Start them."
        "组 {group} 的 {count} 台服务器全部宕机。请启动它们。";
    MasterBeingReplaced { server, group } Outage Delays CheckGroup
        "the master {server} of group {group} is down. A replica is about to take over."
        "组 {group} 的主节点 {server} 已宕机。从节点即将接替。";
    MasterLeftToSentinels { server, group } Outage Errors ListSentinels
        "the master {server} of group {group} is down, and its sentinels have not replaced it yet."
        "组 {group} 的主节点 {server} 已宕机，哨兵尚未完成切换。";
    MasterLeftToOperator { server, group } Outage Errors CheckGroup
        "the master {server} of group {group} is down, and automatic failover is off. Start it, or promote a replica."
        "组 {group} 的主节点 {server} 已宕机，且自动故障转移已关闭。请启动它，或提升一个从节点。";
    MasterLacksSuccessor { server, group } Outage Errors CheckGroup
        "the master {server} of group {group} is down, and no replica is known to have its writes. Start it, or \
         promote a replica, which may lose writes."
        "组 {group} 的主节点 {server} 已宕机，且无法确认哪个从节点有它的写入。请启动它，或提升一个从节点，\
         这可能丢失写入。";
    RestartedMasterWaits { server, group } Outage Errors CheckGroup
        "the master {server} of group {group} was restarted, and serves no clients yet, because a replica may have \
         more data. Start any replica that is down, or choose whose data the group keeps."
        "组 {group} 的主节点 {server} 已重启，暂不服务客户端，因为从节点可能有更多数据。\
         请启动宕机的从节点，或选择该组沿用哪个节点的数据。";

    // What a person needs to choose between the servers of a group.
    ReplicaPosition { server, group, offset, keys, quoted } Note None PromoteServer
        "replica {server} is at offset {offset}, and has {keys} keys. To continue with its data, run `codis-admin \
         group promote --gid {group} --addr {quoted} --force`"
        "从节点 {server} 的偏移量为 {offset}，有 {keys} 个键。若要沿用它的数据，\
         请运行 `codis-admin group promote --gid {group} --addr {quoted} --force`";
    ReplicaWithoutOffset { server, group, keys, quoted } Note None PromoteServer
        "replica {server} has {keys} keys, and its offset is unknown. To continue with its data, run `codis-admin \
         group promote --gid {group} --addr {quoted} --force`"
        "从节点 {server} 有 {keys} 个键，偏移量未知。若要沿用它的数据，\
         请运行 `codis-admin group promote --gid {group} --addr {quoted} --force`";
    ReplicaHoldsUp { server, group, quoted } Note None RemoveServer
        "to continue without the data of {server}, run `codis-admin group del --gid {group} --addr {quoted} --confirm`"
        "若要放弃 {server} 的数据并继续，请运行 `codis-admin group del --gid {group} --addr {quoted} --confirm`";
    EmptyReplica { server, group, quoted } Note DataLoss PromoteServer
        "replica {server} has no keys. To give up all of the group's data, run `codis-admin group promote --gid \
         {group} --addr {quoted} --force`"
        "从节点 {server} 没有任何键。若要放弃该组的全部数据，\
         请运行 `codis-admin group promote --gid {group} --addr {quoted} --force`";
    MasterMayRun { server } Note None None
        "{server} has not refused a connection, so it may hang or be cut off, and still have its data. Check that \
         before you restart it"
        "{server} 并未拒绝连接，因此它可能只是挂起或网络不通，且仍持有数据。重启它之前请先确认";
    MasterWithoutOffset { server, keys } Note None None
        "master {server} has {keys} keys, and its offset is unknown"
        "主节点 {server} 有 {keys} 个键，偏移量未知";
    MasterPosition { server, offset, keys } Note None None
        "master {server} is at offset {offset}, and has {keys} keys"
        "主节点 {server} 的偏移量为 {offset}，有 {keys} 个键";
    LastPosition { role, server, offset, keys } Note None None
        "{role} {server} is down; it was last seen at offset {offset} with {keys} keys, and may have later writes"
        "{role} {server} 已宕机；最后一次观测到的偏移量为 {offset}，有 {keys} 个键，之后可能还有写入";
    UnknownPosition { role, server } Note None None
        "{role} {server} is down, and its position is unknown"
        "{role} {server} 已宕机，复制位置未知";
    CandidateUnknown { server, group, reason } Note None None
        "the data of {server} is unknown: {reason}"
        "{server} 的数据情况未知：{reason}";
    CandidateLoads { server, group } Note None None
        "{server} is loading its data"
        "{server} 正在加载数据";
    CandidateEmpty { server, group } Note None None
        "{server} has none of the group's data"
        "{server} 没有该组的任何数据";
    CandidateAofFails { server, group } Note None None
        "{server} cannot write its append-only file"
        "{server} 无法写入 AOF 文件";
    CandidatePriorityZero { server, group } Note None None
        "the replica-priority of {server} is 0"
        "{server} 的 replica-priority 为 0";
    CandidateSkipped { server, group } Note None None
        "{server} has skipped commands of its master"
        "{server} 跳过了主节点的部分命令";
    CandidateDeposed { server, group } Note None None
        "{server} was the master before, and has yet to be synced"
        "{server} 曾是主节点，尚未同步";
    CandidateTooSmall { server, group, quoted } Note None None
        "{server} would evict keys as a master. Raise its maxmemory, or accept that with \
         `codis-admin group promote --gid {group} --addr {quoted} --force`"
        "{server} 成为主节点后会淘汰键。请调高它的 maxmemory，或运行 \
         `codis-admin group promote --gid {group} --addr {quoted} --force` 接受淘汰";
    CandidateBehind { server, group } Note None None
        "{server} has older data than its master had, and may lack the newest writes"
        "{server} 的数据比主节点此前的数据旧，可能缺少最新的写入";
    CandidateUndated { server, group } Note None None
        "it is unknown whether the data of {server} is older or newer than that of the others"
        "无法确定 {server} 的数据比其他节点更旧还是更新";
    CandidateNeverCaughtUp { server, group } Note None None
        "{server} never caught up with its master, or was too far behind it"
        "{server} 从未追上主节点，或曾落后太多";
    CandidateRestarted { server, group } Note None None
        "{server} was restarted, and it is unknown whether it has all writes that it had before"
        "{server} 已重启，无法确定它是否仍有此前的全部写入";
    CandidateDetached { server, group } Note None None
        "{server} follows no master, and it is unknown whether it has the newest writes"
        "{server} 未跟随任何主节点，无法确定它是否有最新的写入";
    CandidateHasMore { server, group } Note None None
        "{server} has more data than the server that could serve"
        "{server} 的数据多于可以提供服务的节点";

    // Sentinels.
    SentinelsTooFew { count, needed } Risk None ListSentinels
        "no master is replaced if it dies: {needed} sentinels must agree, but {count} answer. Add sentinels, lower \
         sentinel_quorum, or remove all of them"
        "主节点宕机时不会被替换：需要 {needed} 个哨兵达成一致，但只有 {count} 个有响应。\
         请添加哨兵、降低 sentinel_quorum，或移除所有哨兵";

    // Spares, and the way to a declared shape.
    SpareSilent { server } Note None ListSpares
        "the spare {server} does not answer"
        "备用服务器 {server} 无响应";
    ServerHasOnlyCopy { server, group } Note None CheckGroup
        "{server} has data of group {group}, and may have the only copy. It cannot be wiped until that group's master \
         serves, and its losses are acknowledged"
        "{server} 拥有组 {group} 的数据，且可能是唯一的副本。\
         在该组的主节点恢复服务、且其数据丢失得到确认之前，不能清空它";
    ServerHasKeys { server, keys } Note None WipeServer
        "{server} has {keys} keys, which would be lost: use another server, and copy them with `codis-admin \
         import`; or save them first. --wipe then deletes them"
        "{server} 有 {keys} 个键，使用它会丢失这些键：请改用其他服务器，并用 `codis-admin import` 复制这些键；或先保存。\
         之后 --wipe 会删除它们";
    ServerFollowsAnother { server, master } Note None WipeServer
        "{server} is a replica of {master}: if that has its keys, name it with --wipe to end that and delete them"
        "{server} 是 {master} 的从节点：若后者拥有它的键，可用 --wipe 指明它，以停止复制并删除这些键";
    ServerMarked { server } Note None WipeServer
        "{server} has been in a group, and may belong to another product: if not, --wipe resets it"
        "{server} 曾属于某个组，可能仍属于另一个产品：如果不是，--wipe 会重置它";
    ServerLosesFunctions { server } Note None WipeServer
        "{server} has function libraries, which those of its master would replace: save them first. --wipe then \
         deletes them"
        "{server} 上有函数库，它们会被主节点的函数库取代：请先保存，再用 --wipe 删除它们";
    PlanHasSilentServer { server, group } Note None CheckServer
        "{server} of group {group} does not answer, so moves from or to that group may wait"
        "组 {group} 的 {server} 没有响应，该组的迁入和迁出可能需要等待";
    ProductExists {} Note None None
        "the product has other servers than these by now, and stays as it is"
        "产品现在还有其他服务器，保持不变";
    NewServerSilent { server, reason } Note None None
        "{reason}: correct the address, or start the server"
        "{reason}：请更正地址，或启动该服务器";
    NewServerUnfit { server, reason } Note None None
        "{reason}"
        "{reason}";
    ReplicaReplaced { server, group } Risk None CheckServer
        "replica {server} of group {group} is down, and a spare is taking its place"
        "组 {group} 的从节点 {server} 已宕机，备用服务器正在接替";
    MasterAwaitsSuccessor { server, group } Note None CheckServer
        "master {server} of group {group} is about to be stopped, and waits for a replica that is in sync. Start one"
        "组 {group} 的主节点 {server} 即将停止，正在等待一个已同步的从节点。请启动一个从节点";
    StopLeavesNoServer { group } Note None None
        "group {group} has no other server: add a replica on another machine"
        "组 {group} 没有其他服务器：请在另一台机器上添加从节点";
    StopLeavesTooFewReplicas { group, count, wanted } Note None None
        "a write to group {group} needs {wanted} of its replicas, and {count} would be in sync: add or start one"
        "组 {group} 的写入需要 {wanted} 个从节点，而届时只有 {count} 个已同步：请添加或启动从节点";
    StopAwaitsMaintenance { machines } Note None None
        "the product needs it during the maintenance of {machines}: end that first"
        "在 {machines} 维护期间，本产品需要它：请先结束该维护";
    StopLosesWrites { server, group } Note None CheckServer
        "{server} has writes that the master of group {group} lacks: save them, and sync it"
        "{server} 上有组 {group} 的主节点所缺少的写入：请先保存，再同步它";
    StopAwaitsLog { server } Note None None
        "{server} is writing its append-only file"
        "{server} 正在写入 AOF 文件";
    StopAwaitsLeader { member } Note None ListMembers
        "member {member} is still the leader"
        "成员 {member} 仍是领导者";
    StopLeavesNoMajority { count, total } Note None ListMembers
        "{count} of {total} members would run, which is no majority: start or add members"
        "届时 {total} 个成员中只有 {count} 个在运行，不足多数：请启动或添加成员";
    StopLeavesNoProxy {} Note None ListProxies
        "no proxy would run: start one on another machine"
        "届时没有代理在运行：请在另一台机器上启动代理";
    StopLeavesNoQuorum { count } Note None None
        "{count} sentinels would run, which is no quorum: start or add sentinels"
        "届时只有 {count} 个哨兵在运行，不足法定数量：请启动或添加哨兵";
    ServerNotBack { server, group } Note None CheckServer
        "{server} of group {group} is down, or not in sync"
        "组 {group} 的 {server} 已宕机，或尚未同步";
    ProxyNotBack { address } Note None ListProxies
        "the proxy with the admin address {address} is not online"
        "管理地址为 {address} 的代理不在线";
    NoSpareFits { server, group, size } Risk None ListSpares
        "replica {server} of group {group} is down, and no spare can replace it. Add one with at least {size} of \
         memory and the master's release or a newer one, on another host and in another zone than the master"
        "组 {group} 的从节点 {server} 已宕机，且没有合适的备用服务器。请添加一台：\
         内存不少于 {size}，版本不低于主节点，且与主节点不在同一主机和可用区";
    SpareTooSmall { server, size } Note None ListSpares
        "the spare {server} could replace no server, because it needs at least {size} of memory"
        "备用服务器 {server} 无法接替任何服务器，因为它至少需要 {size} 内存";
    SpareTooOld { server } Note None ListSpares
        "the spare {server} could replace no server, because its release cannot follow the masters"
        "备用服务器 {server} 无法接替任何服务器，因为它的版本无法复制主节点";
    SpareTooNear { server } Note None ListSpares
        "the spare {server} could replace no server without joining a master on its own machine or in its own zone"
        "备用服务器 {server} 无法接替任何服务器，否则它会与主节点位于同一机器或可用区";
    SpareWithoutReplicas { server } Note None ListSpares
        "the spare {server} could replace no server, because spares replace replicas, and no group has one"
        "备用服务器 {server} 无法接替任何服务器，因为备用服务器只接替从节点，而所有组都没有从节点";
    TooManyDown { count, total, machines } Risk None ListGroups
        "no replica is replaced, because {count} of {total} servers are down at once, on {machines} machines. Check \
         the network, and remove servers that are gone for good"
        "{total} 台服务器中有 {count} 台同时宕机，涉及 {machines} 台机器，因此不会替换任何从节点。\
         请检查网络，并移除已永久失效的服务器";
    StepRefused { reason } Note None ListSpares
        "a step is retried: {reason}"
        "某个步骤正在重试：{reason}";
    ShapeUnfinished {} Note None ListSpares
        "the product is taking a new shape; `codis-admin scale --cancel` stops that"
        "产品正在调整为新的形态；可用 `codis-admin scale --cancel` 停止";
    AwaitsServer { server } Note None None
        "{server} is being prepared"
        "正在准备 {server}";
    AwaitsDeadServer { server, group } Note None CheckServer
        "{server} of group {group} is needed, but does not answer"
        "需要组 {group} 的 {server}，但它没有响应";
    SuccessorRemoved { server, group } Note None None
        "no server leaves group {group}, because {server} was to join it and has been removed"
        "组 {group} 的服务器不会离开，因为本应加入的 {server} 已被移除";
    AwaitsNewReplica { server, group } Note None CheckGroup
        "group {group} gets no slots, because it has no replica: {server} was to join it and has been removed. Add and \
         sync another one, or run `codis-admin scale --cancel`"
        "组 {group} 没有从节点，因此不会获得槽位：本应加入的 {server} 已被移除。请添加并同步另一个从节点，或运行 \
         `codis-admin scale --cancel`";
    AwaitsTransfer { server, group } Note None None
        "{server} is still needed in group {group}"
        "组 {group} 仍需要 {server}";
    AwaitsReplica { server, group } Note None None
        "{server} is not in sync with the master of group {group} yet"
        "{server} 尚未与组 {group} 的主节点同步";
    AwaitsMaster { group } Note None None
        "the master of group {group} does not serve, or is being changed"
        "组 {group} 的主节点不可用，或正在切换";
    AwaitsWriteAcks { group, wanted } Note None None
        "write_acks becomes {wanted} when group {group} has that many replicas in sync"
        "组 {group} 有 {wanted} 个同步的从节点后，write_acks 才会改为该值";
    AwaitsRules {} Note None None
        "keys are moving for other placement rules"
        "正在为新的放置规则迁移键";
    AwaitsMoves {} Note None None
        "slots are moving"
        "槽位正在迁移";
    AwaitsOldCopies { group } Note None None
        "group {group} keeps its old copies until the moved keys are safe"
        "组 {group} 保留旧副本，直到迁出的键确认安全";
    DrainedServerHasKeys { server, keys } Note DataLoss None
        "{server} has no slots left, but {keys} keys that no move has taken along. Scripts may have written them, so \
         they may be the only copy. Write those that you need through a proxy, and delete all on that server. Then \
         it is released"
        "{server} 已没有槽位，但仍有 {keys} 个未被迁移带走的键。它们可能由脚本写入，\
         因此可能没有其他副本。请通过代理写入需要的键，并在该服务器上删除全部这些键，之后它会被释放";
    NewServerLacksDatabases { server, count, needed } Note None None
        "{server} has {count} databases, but needs {needed} like the other servers: raise its `databases`"
        "{server} 有 {count} 个数据库，但需要与其他服务器一样的 {needed} 个：请调高其 `databases`";
    TargetTooOld { source, version, target, older, kind } Note None None
        "keys cannot move from {source} ({version}) to {target} ({older}), which lacks the type {kind}: delete such \
         keys, or use the same release or a newer one"
        "键无法从 {source}（{version}）迁移到 {target}（{older}），后者不支持 {kind} 类型：\
         请删除这类键，或使用相同或更新的版本";
    GroupsShareHost { groups } Note None None
        "servers of group {groups} share a host. A server on another host could replace one"
        "组 {groups} 的服务器位于同一主机。可用其他主机上的服务器替换其中之一";
    PlanWithoutZones {} Note None None
        "no server has a zone, so the servers of a group may be in the same one. If you have zones, give each server's"
        "没有服务器设置可用区，因此同组的服务器可能位于同一可用区。如果有可用区，请为每台服务器指定";
    PlanIgnoresMemory {} Note None None
        "the groups differ in memory, but get equal shares. `--by bytes` balances by the share of maxmemory"
        "各组内存不同，但分得的份额相同。`--by bytes` 会按 maxmemory 的占比均衡";
    PlanSurvivesLess { places, groups } Note DataLoss None
        "the product will no longer survive the loss of {places}, because of group {groups}"
        "由于组 {groups}，产品将无法再承受失去 {places}";
    PlanSettingRefused { reason } Note None None
        "server_settings cannot be used: {reason}"
        "无法使用 server_settings：{reason}";
    GroupsShareZone { groups } Note None None
        "servers of group {groups} share a zone, because there are too few servers in other zones"
        "组 {groups} 的服务器位于同一可用区，因为其他可用区的服务器不足";

    // Settings that turn a protection off.
    FailoverOff {} Note None None
        "with failover_after = 0, a master that dies stays down until an operator promotes a replica"
        "failover_after = 0 时，宕机的主节点不会被替换，直到运维人员提升从节点";
    WriteAcksOff {} Note DataLoss None
        "with write_acks = 0, a failover can lose writes that were acknowledged"
        "write_acks = 0 时，故障转移可能丢失已确认的写入";
    DurabilityOff {} Note DataLoss None
        "with migration_durability = none, moved keys are lost if their new master dies right after a move"
        "migration_durability = none 时，若新的主节点在迁移后立即宕机，迁入的键会丢失";
    SparesOff {} Note None None
        "with replace_after = 0, spares do not replace replicas that are down"
        "replace_after = 0 时，备用服务器不会替换宕机的从节点";
    DivergedDiscarded {} Note DataLoss None
        "with failover_keep_diverged = false, writes that only a replaced master has are deleted when it returns"
        "failover_keep_diverged = false 时，仅存在于旧主节点的写入会在它恢复时被删除";

    // Setups in which a guarantee does not hold. Operators can acknowledge them.
    GroupsWithoutReplica { groups } Note DataLoss None
        "group {groups} has no replica, so no server can replace its master"
        "组 {groups} 没有从节点，因此没有服务器能接替其主节点";
    GroupsOnOneMachine { groups } Note DataLoss ListGroups
        "all servers of group {groups} are on one machine. Add a replica on another one"
        "组 {groups} 的所有服务器位于同一台机器。请在其他机器上添加从节点";
    GroupsInOneZone { groups } Note DataLoss ListGroups
        "all servers of group {groups} are in one zone. Add a replica in another one"
        "组 {groups} 的所有服务器位于同一可用区。请在其他可用区添加从节点";
    GroupsWithoutSuccessor { groups } Risk None ListGroups
        "no replica of group {groups} can replace its master, because all have replica-priority 0. Raise it on one"
        "组 {groups} 的从节点都无法接替主节点，因为 replica-priority 均为 0。\
         请调高其中之一";
    SentinelsDecide { groups } Note DataLoss ListSentinels
        "sentinels replace the master of group {groups} by their own rules, so a loss may go unreported"
        "哨兵按自己的规则替换组 {groups} 的主节点，因此数据丢失可能不会被报告";
    SentinelsUnknown { groups } Risk DataLoss ListGroups
        "sentinels watch group {groups} without Codis. Their failover would lose writes, even confirmed ones. Run \
         SENTINEL REMOVE on them. To keep them in charge, then use `codis-admin sentinel add`"
        "有哨兵在 Codis 之外监视组 {groups}。它们的故障转移会丢失写入，包括已确认的写入。\
         请在其上运行 SENTINEL REMOVE。如需继续由其负责，再运行 `codis-admin sentinel add`";
    WriteAcksWithSentinels { groups } Risk DataLoss ListSentinels
        "write_acks does not hold in group {groups}: sentinels may promote a replica that lacks confirmed writes. \
         Remove them with `codis-admin sentinel del`, because Codis replaces masters itself"
        "write_acks 在组 {groups} 中不成立：哨兵可能提升缺少已确认写入的从节点。\
         请用 `codis-admin sentinel del` 移除哨兵，Codis 会自行替换主节点";
    WriteAcksUnprotected { groups, servers } Risk DataLoss ListGroups
        "write_acks does not hold in group {groups}: replicas would copy a master that restarts empty. Allow ACL \
         (Redis 6.0 or newer) and CONFIG on {servers}"
        "write_acks 在组 {groups} 中不成立：从节点会复制重启后为空的主节点。\
         请在 {servers} 上允许 ACL（Redis 6.0 及以上）和 CONFIG";
    ReplicasIndistinct { groups, servers } Risk DataLoss ListGroups
        "write_acks may not hold in group {groups}: in its master's list, {servers} looks like a replica outside \
         the group. Set replica-announce-ip there, and reconnect it with CLIENT KILL TYPE master"
        "write_acks 在组 {groups} 中可能不成立：主节点无法区分 {servers} 与组外的从节点。\
         请在其上设置 replica-announce-ip，并用 CLIENT KILL TYPE master 使其重连";
    WriteAcksNotOnDisk { groups } Note DataLoss None
        "no server of group {groups} has `appendonly yes`, so confirmed writes are lost if all lose power"
        "组 {groups} 没有服务器启用 `appendonly yes`，若全部断电，已确认的写入会丢失";
    WriteAcksNeedAllReplicas { groups } Note None None
        "group {groups} has no more replicas than write_acks requires, so it accepts no writes while a server is down"
        "组 {groups} 的从节点数量刚好满足 write_acks，因此任一服务器宕机时都不接受写入";
    ReplicasEvict { groups, servers } Risk DataLoss ListGroups
        "{servers} of group {groups} evicts keys on its own as a replica, and a failover would lose them. Set \
         replica-ignore-maxmemory yes"
        "组 {groups} 的 {servers} 作为从节点会自行淘汰键，故障转移会丢失这些键。\
         请设置 replica-ignore-maxmemory yes";
    ReplicasTooSmall { groups, servers } Risk DataLoss ListGroups
        "{servers} of group {groups} has more data than its maxmemory, so it would evict keys or refuse writes after \
         a failover. Raise it to that of the master"
        "组 {groups} 的 {servers} 数据量超过了其 maxmemory，故障转移后会淘汰键或拒绝写入。\
         请将其调高到与主节点相同";
    TicksEvictable { groups } Note DataLoss None
        "group {groups} may evict the key by which the leader compares data. After restarts, older data may \
         replace newer data. Use a volatile-* policy or noeviction if that matters"
        "组 {groups} 可能淘汰领导者用于比较数据的键。重启后，较旧的数据可能取代\
         较新的数据。如不可接受，请改用 volatile-* 策略或 noeviction";
    RewritesUnnoticed { groups } Note DataLoss None
        "group {groups} runs a release before Redis 7.0. Do not run CONFIG REWRITE or ACL SAVE there: the leader \
         cannot notice it, and a restart may then overwrite the replicas"
        "组 {groups} 的版本低于 Redis 7.0。请勿在其上运行 CONFIG REWRITE 或 ACL SAVE：\
         领导者无法察觉，之后的重启可能覆盖从节点的数据";
    RewritesForgotten { groups, servers } Note DataLoss None
        "CONFIG RESETSTAT has run on {servers} of group {groups}. It hides a CONFIG REWRITE or ACL SAVE just before \
         it, after which a restart may overwrite the replicas. If your tools run both, repeat the save alone"
        "组 {groups} 的 {servers} 运行过 CONFIG RESETSTAT。它会掩盖紧接其前的 CONFIG REWRITE 或 ACL SAVE，\
         之后的重启可能覆盖从节点的数据。若你的工具会同时运行两者，请单独再保存一次";
    ReplicasListedElsewhere { groups, servers } Note None None
        "the master of group {groups} lists {servers} under another address, where a proxy that is cut off cannot \
         check it. Set replica-announce-ip there"
        "组 {groups} 的主节点以其他地址列出 {servers}，被隔离的代理无法在该地址检查它。\
         请在其上设置 replica-announce-ip";
    RiskUnacknowledged { code } Note None AcknowledgeRisk
        "if this is deliberate, run `codis-admin risk acknowledge --code {code}`"
        "如果这是有意为之，请运行 `codis-admin risk acknowledge --code {code}`";

    // After the restore of a topology.
    TopologyOutdated { count, epoch, fence } Outage Errors ListSlots
        "{count} slots are offline, because their owners may have changed: the restored topology has epoch {epoch}, \
         and servers have seen {fence}. Start the proxies with their data_dir, which has the last topology. \
         Without them, `codis-admin slots recover` looks for the keys"
        "{count} 个槽位离线，因为其归属可能已改变：恢复的拓扑为 epoch {epoch}，\
         而服务器已见过 {fence}。请带着 data_dir 启动代理，其中保存着最后的拓扑。\
         若没有代理，`codis-admin slots recover` 会查找这些键";
    TopologyUnchecked { count, groups } Outage Errors ListGroups
        "{count} slots are offline until the master of group {groups} has confirmed the restored topology. Start it, \
         or promote a replica. If the group has lost its data, start it empty and run `codis-admin slots recover`"
        "{count} 个槽位离线，直到组 {groups} 的主节点确认恢复的拓扑。\
         请启动它，或提升一个从节点。若该组已丢失数据，请以空数据启动，再运行 `codis-admin slots recover`";
    SlotsContested { count } Outage Errors ListSlots
        "{count} slots are offline, because the topologies that were found do not settle their owners. \
         `codis-admin slots recover` shows which groups have their keys"
        "{count} 个槽位离线，因为找到的拓扑无法确定其归属。\
         `codis-admin slots recover` 会显示哪些组有它们的键";
    MastersUnconfirmed { groups } Risk DataLoss ListGroups
        "the master of group {groups} was not in service at the restore, and no proxy has the last topology. If a \
         server that the backup lacks has replaced it, use `codis-admin group add` and `group promote --force`"
        "恢复时组 {groups} 的主节点未在服务，且没有代理保存着最后的拓扑。\
         若它已被备份中没有的服务器取代，请用 `codis-admin group add` 和 `group promote --force`";
    ReplicasNotRestored { groups } Note None ListGroups
        "servers outside group {groups} follow its master, see its INFO replication. Add those that had joined the \
         group after the backup, with `codis-admin group add`"
        "有组外的服务器跟随组 {groups} 的主节点，见其 INFO replication。\
         请用 `codis-admin group add` 添加备份之后加入该组的服务器";

    // Groups, and what has happened to their masters.
    WriteAcksUnmet { group, count, wanted } Outage WriteErrors CheckGroup
        "group {group} accepts no writes: {count} replicas follow its master, but write_acks requires {wanted}. \
         Start or add replicas, or lower write_acks"
        "组 {group} 不接受写入：只有 {count} 个从节点跟随主节点，而 write_acks 要求 {wanted} 个。\
         请启动或添加从节点，或调低 write_acks";
    PromotionRunning { group, successor } Note Delays CheckGroup
        "group {group}'s master is being changed to {successor}"
        "组 {group} 的主节点正在切换为 {successor}";
    PromotionFailed { group, time, reason } Note None CheckGroup
        "the last change of group {group}'s master failed at {time} and was rolled back: {reason}"
        "组 {group} 上一次切换主节点于 {time} 失败，已回滚：{reason}";
    Failover { group, successor, time, steps, reason } Note Unknown CheckGroup
        "the failover of group {group} to {successor} began at {time} ({steps}). Why its master was replaced: {reason}"
        "组 {group} 于 {time} 开始故障切换到 {successor}（{steps}）。替换主节点的原因：{reason}";
    FailoverLostSeconds { server, group, time, seconds } Risk DataLoss CheckGroup
        "the failover of group {group} at {time} lost the writes of about the last {seconds} s, because the replica \
         was that far behind {server}"
        "组 {group} 于 {time} 的故障转移丢失了约 {seconds} 秒的写入，因为从节点落后于 {server}";
    FailoverLostCommands { server, group, time } Risk DataLoss CheckGroup
        "the failover of group {group} at {time} lost the commands of {server} that the replica could not run"
        "组 {group} 于 {time} 的故障转移丢失了从节点未能执行的、来自 {server} 的命令";
    FailoverLeftProxy { server, group, time } Note DataLoss CheckGroup
        "the failover of group {group} at {time} may have lost the writes of a proxy that still reached {server}"
        "组 {group} 于 {time} 的故障转移可能丢失了仍能连接 {server} 的代理的写入";
    FailoverLossUnknown { server, group, time } Note DataLoss CheckGroup
        "the failover of group {group} at {time} may have lost writes: it is unknown how far the replica was behind \
         {server}"
        "组 {group} 于 {time} 的故障转移可能丢失了写入：无法得知从节点落后 {server} 多少";
    LossesUnrecorded { time } Risk DataLoss None
        "a master does not continue the standby's data. It may have lost writes before {time}, when the metadata was \
         restored or the standby was accepted again"
        "有主节点未能延续备用站点的数据。它可能在 {time} 之前丢失了写入，当时元数据被恢复或备用站点被重新接受";
    PromotedEmpty { server, group, time, previous, keys } Risk DataLoss CheckGroup
        "{server} became the master of group {group} at {time} without any of the {keys} keys of {previous}. Restore \
         a backup if you need them"
        "{server} 于 {time} 成为组 {group} 的主节点时，没有 {previous} 的 {keys} 个键中的任何一个。\
         如果需要这些键，请从备份恢复";
    RestartLostAll { server, group, time } Risk DataLoss CheckServer
        "{server} was restarted as the master of group {group} at {time}, and no replica was known to have more \
         data: all of the group's data is lost. Restore a backup if you need it"
        "{server} 于 {time} 作为组 {group} 的主节点重启，且未发现数据更多的从节点：该组的数据已全部丢失。\
         如果需要，请从备份恢复";
    RestartLostSeconds { server, group, time, seconds } Risk DataLoss CheckServer
        "{server} was restarted as the master of group {group} at {time}, and no replica was known to have more \
         data: the writes of its last {seconds} s or more are lost"
        "{server} 于 {time} 作为组 {group} 的主节点重启，且未发现数据更多的从节点：\
         最后至少 {seconds} 秒的写入已丢失";
    RestartLostLastSecond { server, group, time } Note DataLoss CheckServer
        "{server} was restarted as the master of group {group} at {time}, and no replica was known to have more \
         data: the writes of its last second may be lost"
        "{server} 于 {time} 作为组 {group} 的主节点重启，且未发现数据更多的从节点：最后一秒的写入可能已丢失";
    RestartLossUnknown { server, group, time } Note DataLoss CheckServer
        "{server} was restarted as the master of group {group} at {time}, and no replica was known to have more \
         data: the age of its data is unknown"
        "{server} 于 {time} 作为组 {group} 的主节点重启，且未发现数据更多的从节点：其数据的新旧未知";
    MoreLosses { count } Risk DataLoss None
        "{count} more losses are in `codis-admin loss list`"
        "另有 {count} 次数据丢失，请运行 `codis-admin loss list` 查看";
    LossOfKeys { before, after } Note None None
        "the master had {before} keys before, and {after} afterwards"
        "主节点此前有 {before} 个键，此后有 {after} 个";
    LossesOmitted { group, count } Note None None
        "group {group} has had {count} more losses, which were smaller and are not listed"
        "组 {group} 还发生过 {count} 次较小的数据丢失，未予列出";
    LossUnacknowledged { loss } Note None AcknowledgeLoss
        "this report stays until you run `codis-admin loss acknowledge --id {loss}`"
        "此报告将一直保留，直到运行 `codis-admin loss acknowledge --id {loss}`";
    LossExpires { loss } Note None AcknowledgeLoss
        "this report ends after a day, or when you run `codis-admin loss acknowledge --id {loss}`"
        "此报告将在一天后消失，也可运行 `codis-admin loss acknowledge --id {loss}` 将其关闭";
    LossHoldsStandby { loss } Note None AcknowledgeLoss
        "the standby may have the only copy of these writes, and keeps its last moment. It discards \
         them when you run `codis-admin loss acknowledge --id {loss}`"
        "备用站点可能持有这些写入的唯一副本，因此停留在最后的时刻。运行 \
         `codis-admin loss acknowledge --id {loss}` 后，它将丢弃这些写入";

    // Slots and their moves.
    SlotsOffline { count, first } Outage Errors AssignSlots
        "{count} slots belong to no group, the first is {first}: assign them"
        "{count} 个槽位不在任何组上，第一个是 {first}：请分配";
    MovesAbandoned { count, first, reason } Note None ListSlots
        "the moves of {count} slots were abandoned, the first is slot {first}: {reason}"
        "{count} 个槽位的迁移已放弃，第一个是 {first}：{reason}";
    MovesFailed { count, first, reason } Note None ListSlots
        "{count} slots are waiting to move after a failure, the first is {first}: {reason}"
        "{count} 个槽位在一次失败后等待迁移，第一个是 {first}：{reason}";
    MovesPaused { count } Note None ResumeMoves
        "{count} slots are to move, but moves are paused: resume them (migration_disabled = false)"
        "{count} 个槽位要迁移，但迁移已暂停：请恢复（migration_disabled = false）";
    SourceWaits { group, reason } Note None ListSlots
        "group {group} is waiting: {reason}"
        "组 {group} 正在等待：{reason}";
    MoveRestarted { group, count, reason } Note None ListSlots
        "the move from group {group} had to start again (attempts that failed: {count}): {reason}"
        "从组 {group} 迁出的操作不得不重新开始（已失败 {count} 次）：{reason}";
    MoveStandsStill { group, seconds, step } Note None ListSlots
        "the move from group {group} has copied nothing for {seconds} s. Its current step: {step}"
        "从组 {group} 迁出的操作已有 {seconds} 秒没有复制任何数据。当前步骤：{step}";
    TargetFull { group, target, reason } Note None ListSlots
        "the move from group {group} to group {target} is retried: {reason}"
        "从组 {group} 到组 {target} 的迁移正在重试：{reason}";
    TargetEvicts { server } Note DataLoss ListSlots
        "{server} evicts keys while slots move to it: raise its maxmemory, or cancel the move"
        "{server} 在槽位迁入期间淘汰了键：请调高其 maxmemory，或取消迁移";
    OldCopiesKept { group, reason } Risk Unknown ListSlots
        "group {group} keeps old copies of moved keys: {reason}"
        "组 {group} 仍保留已迁移的键的旧副本：{reason}";
    PlacementPending { reason } Note None ListPlacement
        "placement rules are not in force yet: {reason}"
        "放置规则尚未生效：{reason}";

    // Members, proxies and upgrades.
    MemberFaulty { member, reason } Risk None ListMembers
        "member {member} is not participating: {reason}"
        "成员 {member} 未参与工作：{reason}";
    MemberSilent { member, address } Risk None ListMembers
        "member {member} at {address} does not answer"
        "成员 {member}（{address}）没有响应";
    MemberLearning { member } Note None ListMembers
        "member {member} has no vote yet: it is catching up"
        "成员 {member} 还没有投票权：正在追赶日志";
    NoProxy {} Outage Errors ListProxies
        "no proxy is running, so no client can connect"
        "没有正在运行的代理，客户端无法连接";
    ReloadRefused { address, proxy, settings } Risk None None
        "the proxy at {address} keeps its old settings, because its changed file is invalid or lacks {settings}. \
         Restore the file before the proxy restarts, or confirm it: codis-admin proxy reload --token {proxy}"
        "代理 {address} 保留了原有设置，因为修改后的文件无效或缺少 {settings}。\
         请在代理重启之前恢复该文件，或确认修改：codis-admin proxy reload --token {proxy}";
    ProxiesFail { proxies } Outage Errors ListProxies
        "all requests through {proxies} fail: no master answers there, although masters answer the leader. Check \
         backend_tls and product_auth in proxy.toml, and the network; /healthz of the proxy has the error"
        "经过 {proxies} 的所有请求都失败：代理连不上任何主节点，而领导者可以。\
         请检查 proxy.toml 中的 backend_tls、product_auth 以及网络；错误详见代理的 /healthz";
    ProxiesLost { proxies } Risk Unknown ListProxies
        "proxies are not connected to the group but may still be serving clients: {proxies}. Start them or see their \
         logs, and remove those that are gone for good"
        "这些代理没有连接到元数据组，但可能仍在为客户端服务：{proxies}。请启动它们或查看其日志，并移除不再使用的代理";
    ProxiesBehind { epoch, proxies } Note None ListProxies
        "proxies have not applied epoch {epoch} yet: {proxies}"
        "这些代理尚未采用版本 {epoch} 的拓扑：{proxies}";
    ProxiesLeaving { proxies } Risk Unknown ListProxies
        "proxies were removed by force but are not shut out of every server yet: {proxies}"
        "这些代理已被强制移除，但尚未被所有服务器拒绝：{proxies}";
    ProxiesNotFenced { proxies, reason } Risk Unknown ListProxies
        "proxies removed by force are not shut out yet ({proxies}): {reason}. Retrying. A master that is gone for \
         good must be replaced, or removed from its group"
        "被强制移除的代理尚未被拒绝（{proxies}）：{reason}。正在重试。永久失效的主节点必须替换，或移出其组";
    UpgradeUnfinished { version, wanted, older } Note None ListMembers
        "an upgrade is half done, at cluster version {version} of {wanted}. These run an older release or do not \
         answer: {older}. Upgrade or remove them"
        "升级尚未完成，集群版本为 {version}（目标 {wanted}）。以下节点运行旧版本或没有响应：{older}。请升级或移除它们";
    UpgradeAwaitsReplicas { groups } Note None ListGroups
        "an upgrade is half done: writes to group {groups} would fail afterwards, because replicas outside a group \
         then confirm none. Start the group's own replicas, or lower its write_acks"
        "升级尚未完成：升级后组之外的从节点不再确认写入，因此对组 {groups} 的写入将会失败。\
         请启动该组自己的从节点，或调低其 write_acks";
    UpgradeAwaitsMove { slots } Outage Delays ListSlots
        "requests for slots {slots} wait until a move of release 0.1 is complete: see \
         `codis-admin slots status`"
        "在 0.1 版本发起的迁移完成之前，槽位 {slots} 的请求会等待：\
         请查看 `codis-admin slots status`";
    MovesUndone { slots } Risk DataLoss ListSlots
        "release 0.2 has undone the moves of slots {slots}. Some of their keys are only on the target of the \
         move, and others only on the source: delete none of them, and see docs/reference/upgrade-steps.md"
        "0.2 版本撤销了槽位 {slots} 的迁移。部分键只在迁移目标上，另一部分只在来源上：请勿删除任何键，\
         并参阅 docs/reference/upgrade-steps.md";

    // Replies to calls about servers.
    ServerOld { server, version } Note None None
        "{server} is a Codis server based on Redis {version}: newer commands fail there, and keys can move to it only \
         from servers as old as it is"
        "{server} 是基于 Redis {version} 的 Codis 服务器：较新的命令在其上会失败，键只能从同样旧的服务器迁入";
    ServerNewer { server, master } Note None None
        "{server} runs a newer release than {master}, which could not follow it after a failover: upgrade the other \
         servers of the group soon"
        "{server} 的版本比 {master} 新，故障切换后后者无法跟随它：请尽快升级组内其他服务器";
    FewDatabases { server, count, last } Note None None
        "{server} has only {count} databases: clients cannot SELECT those above {last}"
        "{server} 只有 {count} 个数据库：客户端无法 SELECT 编号大于 {last} 的数据库";
    WaitMissing { server } Note None None
        "{server} has renamed or forbidden WAIT: while it has a replica, writes need write_acks=0, and moves \
         migration_durability=none"
        "{server} 重命名或禁用了 WAIT：有从节点时，只有 write_acks=0 时才能写入，且只有 migration_durability=none 时才能迁移槽位";
    BgsaveMissing { server } Note None None
        "{server} has renamed or forbidden BGSAVE: slots cannot move to it from a server that persists its data"
        "{server} 重命名或禁用了 BGSAVE：槽位无法从持久化数据的服务器迁入";
    ScriptKillMissing { server } Note None None
        "{server} has renamed or forbidden SCRIPT KILL: nobody can end a script that runs for too long"
        "{server} 重命名或禁用了 SCRIPT KILL：无法终止运行过久的脚本";
    FileWillBeRewritten { server, file } Note None None
        "{server} already follows a master, so the leader keeps its master and its login up to date in {file}, with \
         CONFIG REWRITE"
        "{server} 已在跟随主节点，因此领导者会用 CONFIG REWRITE 更新 {file} 中的主节点和登录信息";
    NewReplicaIsMaster { server, keys, quoted, master } Note None SyncServer
        "{server} is a master with {keys} keys of its own. Save any first: `codis-admin group sync --addr {quoted} \
         --confirm` makes it a replica of {master}, which replaces its data"
        "{server} 是拥有 {keys} 个键的主节点。如有键请先保存：\
         `codis-admin group sync --addr {quoted} --confirm` 会使其成为 {master} 的从节点，并替换它的数据";
    NewReplicaDisconnected { server, master, quoted } Note None SyncServer
        "{server} follows {master}, but its link is down: `codis-admin group sync --addr {quoted}` sets it up again"
        "{server} 跟随 {master}，但连接已断开：`codis-admin group sync --addr {quoted}` 可重新建立连接";
    NewMasterNotFenced { server, group, reason } Note None CheckServer
        "{reason}"
        "{reason}";
    SuccessorNotFollowed { server, group, reason } Note None CheckServer
        "{server} does not follow the new master: {reason}"
        "{server} 没有跟随新的主节点：{reason}";
    SentinelRemembers { sentinel, reason } Note None None
        "{sentinel} could not be told to forget the masters, and may still fail them over: {reason}. If it is \
         running, stop it"
        "无法让 {sentinel} 忘记主节点，它仍可能发起故障切换：{reason}。如果它仍在运行，请停止它";
    ReleasedHasOtherReplicas { server } Note None None
        "it had other replicas: release those that were in a group with --addr"
        "它还有其他从节点：请用 --addr 释放其中曾属于某个组的从节点";
    ReleasedKeepsSetting { server, setting, value } Note None None
        "{setting} stays \"{value}\": it is from its file, or from an older release of Codis"
        "{setting} 保持为 \"{value}\"：它来自配置文件或旧版本的 Codis";
    ReleasedKeepsChecks { server, library, reason } Note None None
        "{server} refuses to load the function library {library} without the checks of Codis: {reason}. Its functions \
         work. Repeat `codis-admin group release --addr` later, or load the library again"
        "{server} 拒绝加载不含 Codis 检查的函数库 {library}：{reason}。其函数仍可使用。\
         请稍后重复 `codis-admin group release --addr`，或重新加载该函数库";
    ReleasedHasNoFile { server, master } Note None None
        "it has no configuration file: start it with --replicaof to make it follow {master} after a restart"
        "它没有配置文件：请以 --replicaof 启动，使其重启后跟随 {master}";
    FileNotRewritten { server, file, reason } Note None None
        "Codis does not rewrite {file}, because {reason}: check its `replicaof`, `masteruser` and `masterauth`"
        "Codis 不会改写 {file}（{reason}）：请检查其中的 `replicaof`、`masteruser` 和 `masterauth`";
    ReleasedFileHasUser { server, file } Note None None
        "Redis has also saved a line `user default` in {file}, unless it has an aclfile. That line overrides \
         requirepass: remove it when you change the password"
        "除非使用了 aclfile，Redis 还在 {file} 中保存了一行 `user default`。该行优先于 requirepass：修改密码时请删除它";
    ReleasedIsCopying { server, master } Note None None
        "it is copying the data of {master}"
        "它正在复制 {master} 的数据";
    ReleasedKeepsKeys { server } Note None None
        "it keeps the reserved keys for as long as its master has them"
        "只要其主节点还有保留键，它也会保留这些键";

    // Clients.
    RequestsRefused { count, command, pattern, database, client, advice } Risk Errors ListPlacement
        "{count} {command} requests of {client} for {pattern} in database {database} were refused, because they need \
         keys of several servers, or their code cannot be checked for that. What helps: {advice}"
        "{client} 针对数据库 {database} 中 {pattern} 的 {count} 个 {command} 请求被拒绝，因为它们需要多台服务器上的键，\
         或其代码无法检查。解决办法：{advice}";
    LibraryDiffers { library, group, other, count } Risk Errors None
        "the function library {library} is not the same in groups {group} and {other} (libraries that differ: \
         {count}). Send a proxy FUNCTION LOAD REPLACE with the right code, or FUNCTION DELETE if it is not needed"
        "函数库 {library} 在组 {group} 和组 {other} 中不一致（不一致的函数库：{count} 个）。请向代理发送带有正确代码的 \
         FUNCTION LOAD REPLACE；若不再需要它，请发送 FUNCTION DELETE";
    FunctionsAwaitChecks { group, reason } Note Errors None
        "the functions of group {group} have not got the checks of their keys yet: {reason}. The leader keeps trying. \
         Until it succeeds, they are refused if several groups have slots. A full server needs some free memory for it"
        "组 {group} 的函数尚未获得对键的检查：{reason}。领导者会继续尝试。\
         在成功之前，若有多个组拥有槽位，这些函数会被拒绝。已满的服务器需要少量空闲内存";

    // Backups of the data.
    BackupOverdue { url, since, reason } Risk None ListBackups
        "no backup has reached {url} since {since}: {reason}"
        "自 {since} 起没有备份写入 {url}：{reason}";
    BackupLags { url, seconds, reason } Risk None ListBackups
        "the writes of the last {seconds} s cannot be restored from {url}: {reason}"
        "最近 {seconds} 秒的写入无法从 {url} 恢复：{reason}";
    RestoreInterrupted { source, id } Risk Unknown None
        "the restore from {source} was interrupted, so the product may have only a part of its keys. No new backup \
         begins until you repeat it, or run `codis-admin operation acknowledge --id {id}`"
        "从 {source} 的数据恢复已中断，产品可能只有其中一部分键。在重新执行或运行 \
         `codis-admin operation acknowledge --id {id}` 之前，不会开始新的备份";
    ImportInterrupted { source, id } Note Unknown None
        "the import from {source} was interrupted, so the product may have only a part of its keys. Repeat it, with \
         --resume if it read from a server, or run `codis-admin operation acknowledge --id {id}`"
        "从 {source} 的导入已中断，产品可能只有其中一部分键。请重新执行（从服务器导入时加 --resume），或运行 \
         `codis-admin operation acknowledge --id {id}`";
    BackupHeldUp { url, reason } Note None ListBackups
        "the backup to {url} is held up: {reason}"
        "到 {url} 的备份受阻：{reason}";
    BackupsExpire { url, keep, count, total } Note DataLoss None
        "backups in {url} would be kept for only {keep}. The next backup would delete the scheduled backups that are \
         too old: at least {count} of {total}"
        "{url} 中的备份将只保留 {keep}。其中的 {total} 个定时备份里有 {count} 个已经超期，\
         会在下一次备份之后被删除";
    BackupScheduleRestored { url, keep } Note None ListBackups
        "no backup in {url} expires, because its schedule was restored with --keep {keep}, which may be outdated: \
         confirm it with `codis-admin backup schedule`"
        "{url} 中的备份不会过期，因为其计划是从拓扑备份恢复的，其中的 --keep {keep} 可能已过时：\
         请用 `codis-admin backup schedule` 确认";
    BackupFolderOfLeader { url } Note None None
        "whichever member is the leader writes to {url} on its own machine: mount the same file system there on \
         all members"
        "{url} 由当时的 leader 成员在其所在机器上写入：\
         请在所有成员上挂载同一个文件系统";

    // A primary and its standby.
    StandbyDisconnected { reason } Risk None None
        "the standby gets no writes from the primary: {reason}"
        "备用站点没有收到主站点的写入：{reason}";
    StandbyLags { seconds, reason } Risk None None
        "the standby is {seconds} s behind the primary: {reason}"
        "备用站点落后主站点 {seconds} 秒：{reason}";
    StandbyWithoutCopy { reason } Risk None None
        "the standby has no complete copy yet, so it cannot take over: {reason}"
        "备用站点尚无完整副本，因此无法接管：{reason}";
    StandbyNeedsServer { group } Risk None None
        "group {group} of the primary has no server at the standby, which stops following when that group has slots. \
         Add servers there with `codis-admin spare add`"
        "主站点的组 {group} 在备用站点没有服务器；该组一旦拥有槽位，备用站点就会停止跟随。请在备用站点用 \
         `codis-admin spare add` 添加服务器";
    PlanOutgrowsStandby { groups } Note None None
        "the standby needs servers for these groups, or it stops following when they get slots: {groups}. Run \
         `codis-admin scale --add` there first"
        "备用站点需要为这些组准备服务器，否则它们获得槽位后备用站点会停止跟随：{groups}。请先在备用站点运行 \
         `codis-admin scale --add`";
    PlanDelaysStandby {} Note None None
        "the standby receives the moved keys too, and lags meanwhile if its link is slower than the move"
        "备用站点也会收到迁移的键；若链路慢于迁移，它在此期间会落后";
    StandbyServerUnfit { server, group, reason } Risk None CheckServer
        "{server} of group {group} cannot have a copy of the primary: {reason}"
        "组 {group} 的 {server} 无法持有主站点的副本：{reason}";
    StandbyServerSmall { server, group, used, max } Risk None CheckServer
        "{server} of group {group} would evict keys or refuse writes after a promotion: it uses {used} bytes, and its \
         maxmemory is {max}. Raise it"
        "组 {group} 的 {server} 在提升后会淘汰键或拒绝写入：它使用了 {used} 字节，而 maxmemory 为 {max}。请调高该值";
    StandbyIncomplete { groups, member } Risk Errors None
        "no server of these groups has the standby's newest moment, so it cannot take over: {groups}. They \
         can get it from the primary, or perhaps from member {member}, if that is not the leader. Otherwise, \
         `codis-admin standby promote --force --partial` takes the data that they have"
        "这些组中没有服务器持有备用站点的最新时刻，因此它无法接管：{groups}。它们可以从主站点获取；若成员 {member} 不是领导者，\
         也可能从它获取。否则，`codis-admin standby promote --force --partial` 会使用它们现有的数据";
    StandbyBackupsPaused { url } Risk None ListBackups
        "a standby makes no backups, so none reaches {url}. Schedule them at the primary too"
        "备用站点不做备份，因此没有备份写入 {url}。请同时在主站点安排备份";
    StandbyDiffers { setting, primary, standby } Note None None
        "{setting} is {primary} at the primary, but {standby} at the standby"
        "{setting} 在主站点为 {primary}，而在备用站点为 {standby}";
    StandbyLacksReplicas { group, count, wanted } Risk None None
        "group {group} of the standby could confirm no write after a promotion: write_acks is {wanted}, and its number \
         of replicas would be {count}. Start its servers, or add some with `codis-admin group add`"
        "备用站点的组 {group} 在提升后无法确认任何写入：write_acks 为 {wanted}，而副本数将为 {count}。请启动其服务器，\
         或用 `codis-admin group add` 添加服务器";
    SwitchoverWaits { reason } Outage WriteErrors None
        "the switchover is not over here, and perhaps neither site takes writes: {reason}. If the other site is gone \
         or cannot take over, run `codis-admin standby promote --force`"
        "站点切换尚未结束，两个站点可能都不接受写入：{reason}。若另一站点已不存在或无法接管，请运行 \
         `codis-admin standby promote --force`";
    StandbyPromotionWaits { reason } Outage WriteErrors None
        "the promotion of the standby is not over: {reason}"
        "备用站点的提升尚未结束：{reason}";
    PrimaryDeposed { addresses, time } Outage WriteErrors None
        "this product refuses writes, because its standby at {addresses} was promoted by force, with the data of \
         {time}. Save the later writes that you need. Then `codis-admin standby follow` discards them, and copies the \
         new primary"
        "此产品拒绝写入，因为位于 {addresses} 的备用站点已被强制提升，其数据截至 {time}。请先保存所需的后续写入，\
         再用 `codis-admin standby follow` 丢弃它们并复制新的主站点";
    PrimaryDeposedWithoutMoment { addresses } Outage WriteErrors None
        "this product refuses writes, because the one at {addresses} was promoted by force, without a complete copy. \
         So this one may have the only copy of some keys. `codis-admin standby promote --force` makes it the primary \
         again, and `codis-admin standby follow` discards its data"
        "此产品拒绝写入，因为位于 {addresses} 的产品在没有完整副本的情况下被强制提升。某些键可能只存在于此产品中。\
         `codis-admin standby promote --force` 可使它重新成为主站点；`codis-admin standby follow` 则会丢弃它的数据";
    TwoPrimaries { addresses } Outage DataLoss None
        "this product and the one at {addresses} both take writes. Run `codis-admin standby follow` at the one \
         whose writes can be discarded"
        "此产品与位于 {addresses} 的产品都在接受写入。请在可以丢弃写入的一方运行 `codis-admin standby \
         follow`";

    // Replies to calls about slots.
    DefaultRulesRemoved {} Note None ListPlacement
        "the servers already have keys, stored in the slots of their names. So the built-in placement rules were \
         removed. `codis-admin placement add` adds rules and moves the keys accordingly"
        "服务器上已有按名称存入槽位的键，因此已移除内置的放置规则。\
         `codis-admin placement add` 可添加规则并相应地迁移键";
    RequestsWatched { time } Note None None
        "proxies have watched for {time} which keys are used together. This plan knows no program that has not run \
         through them in that time"
        "代理已观察哪些键被一起使用，时长 {time}。此计划不了解在此期间未通过代理运行的程序";
    RuleShadowed { rule, earlier } Note None ListPlacement
        "the rule for {rule} does not apply where earlier rules match: {earlier}. `placement add --replace` removes \
         those that are narrower"
        "{rule} 的规则不适用于更早的规则所匹配的键：{earlier}。`placement add --replace` 会移除其中范围更窄的规则";
    KeysMisplaced { server, keys } Note None None
        "{server} has keys that are not in the slots of its group, for example {keys}: scripts have written them \
         without declaring them, or their slots were assigned to another group. They stay where they are"
        "{server} 有不在其组槽位中的键，例如 {keys}：脚本未声明就写入了它们，或其槽位已分配给其他组。它们会留在原处";
    KeysNeedRule { server, keys, commands } Note None ListPlacement
        "{server} has keys that are not in the slots of its group, for example {keys}: scripts have written them \
         without declaring them, or their slots were assigned to another group. They do not move with the slots. If \
         scripts use them, add a placement rule before the moves: {commands}"
        "{server} 有不在其组槽位中的键，例如 {keys}：脚本未声明就写入了它们，或其槽位已分配给其他组。它们不随槽位迁移。\
         如果脚本要使用它们，请在迁移之前添加放置规则：{commands}";
    MoveLeavesModuleData { server, database, modules } Note DataLoss None
        "database {database} leaves {server}, which has the modules {modules}. Only keys move: create their other \
         data, such as dictionaries, again afterwards"
        "数据库 {database} 将离开加载了模块 {modules} 的 {server}。只有键会迁移：之后请重新创建这些模块的其他数据，例如词典";
    MoveForgetsIdempotence { server } Note None None
        "{server} runs Redis 8.6: a large stream forgets the IDMP ids of entries that are added during its move"
        "{server} 运行 Redis 8.6：大的 stream 会忘记迁移期间所添加条目的 IDMP id";
    ServerNotRead { server, group, reason } Note None CheckServer
        "the figures lack {server} of group {group}: {reason}"
        "数据中缺少组 {group} 的 {server}：{reason}";
    KeysNotSampled { server, reason } Note None None
        "{reason}: its keys are not included"
        "{reason}：未计入它的键";
    MovesQueued { waiting, moving } Note None None
        "{waiting} slots are waiting to move, {moving} are moving"
        "{waiting} 个槽位等待迁移，{moving} 个正在迁移";
    QueuePaused {} Note None ResumeMoves
        "moves are paused: resume them (migration_disabled = false)"
        "迁移已暂停：请恢复（migration_disabled = false）";
    QueueAwaitsPromotion { group } Note None CheckGroup
        "the master of group {group} is being changed: its slots will move after that"
        "正在切换组 {group} 的主节点：其槽位将在此后迁移";
    PlanOmitsOffline { count } Note None AssignSlots
        "{count} slots are offline and not part of the plan"
        "{count} 个槽位已离线，不在计划中";
    PlanCountsMoving { count } Note None None
        "{count} slots are already moving, and count for their target group"
        "{count} 个槽位正在迁移，按其目标组计算";
    PlanDrainsTarget { count, group } Note None ListSlots
        "{count} of them are moving to group {group}: cancel these moves first"
        "其中 {count} 个正在迁往组 {group}：请先取消这些迁移";
    EvictionNotAllowed {} Note DataLoss None
        "servers would evict keys to make room: raise their maxmemory, or accept that with --allow-eviction"
        "服务器会驱逐键以腾出空间：请提高其 maxmemory，或用 --allow-eviction 表示接受";
    SeparationNotAllowed {} Note Errors ListPlacement
        "keys that are used together would be separated, and their requests refused: keep them together with a \
         placement rule, or accept that with --allow-separation"
        "一起使用的键会被分开，其请求将被拒绝：请用放置规则使它们保持在一起，或用 --allow-separation 表示接受";
    ModuleLossNotAllowed {} Note DataLoss None
        "data of modules that is in no key would stay behind: accept that with --allow-module-loss"
        "不在任何键中的模块数据不会随之迁移：可用 --allow-module-loss 表示接受";
    HiddenKeysNotAllowed {} Note DataLoss None
        "`codis-admin slots assign --allow-hidden-keys` assigns slots anyway"
        "`codis-admin slots assign --allow-hidden-keys` 仍可分配槽位";
    KeysNeedTheirSlots { group, server, count, commands } Note DataLoss None
        "group {group} ({server}) has {count} keys that clients would not find. Give the slots to the groups that have \
         their keys: {commands}. Then repeat this command, or move the slots"
        "组 {group}（{server}）有 {count} 个键将无法被客户端找到。请把槽位分配给拥有这些键的组：{commands}。\
         然后重新执行此命令，或迁移槽位";
    KeysNeedImport { group, server, count } Note DataLoss None
        "group {group} ({server}) has {count} keys that clients would not find, in slots that another group needs. \
         Take its servers out with `codis-admin group del`, assign the slots, and copy the keys with \
         `codis-admin import --from {server}`"
        "组 {group}（{server}）有 {count} 个键将无法被客户端找到，而其他组也需要这些槽位。请用 `codis-admin group del` \
         移出该组的服务器，分配槽位，再用 `codis-admin import --from {server}` 复制这些键";
    KeysOnTwoGroups { group, server, count } Note DataLoss None
        "group {group} ({server}) has {count} keys that clients would not find, and other groups have keys in the same \
         slots. Compare them, and delete those that are outdated"
        "组 {group}（{server}）有 {count} 个键将无法被客户端找到，而其他组在相同槽位中也有键。请比较它们，并删除已过时的键";
    KeysNotCounted { group, reason } Note DataLoss None
        "group {group} may have keys in these slots: {reason}. Start that server, and try again"
        "组 {group} 可能在这些槽位中有键：{reason}。请启动该服务器后重试";
    RulesMayHideKeys {} Note DataLoss None
        "Placement rules that were changed while all slots were offline have moved no keys: to undo such a change, \
         take all slots offline first"
        "在所有槽位离线期间修改的放置规则不会迁移任何键：若要撤销这样的修改，请先让所有槽位离线";
    PlanBreaksRequests { details } Note Errors ListPlacement
        "{details}"
        "{details}";
    RoomEnough { group, server, needed, room } Note None None
        "group {group} ({server}) gets about {needed}, and has room for {room}"
        "组 {group}（{server}）将接收约 {needed}，可用空间为 {room}";
    RoomUnknown { group, server, reason } Note Unknown CheckServer
        "it is unknown whether the keys fit into group {group} ({server}): {reason}"
        "无法确定组 {group}（{server}）能否容纳这些键：{reason}";
    RoomByEviction { group, server, needed, room } Note DataLoss CheckServer
        "group {group} ({server}) gets about {needed}, and has room for {room}: it will evict keys, including its \
         own. To keep them, raise its maxmemory"
        "组 {group}（{server}）将接收约 {needed}，可用空间为 {room}：它会淘汰键，包括自己原有的键。\
         如要保留，请调高其 maxmemory";
    RoomByEvictionOfExpiring { group, server, needed, room } Note DataLoss CheckServer
        "group {group} ({server}) gets about {needed}, and has room for {room}: it will evict keys with a time to \
         live, including its own. To keep them, raise its maxmemory"
        "组 {group}（{server}）将接收约 {needed}，可用空间为 {room}：它会淘汰设有过期时间的键，包括自己原有的键。\
         如要保留，请调高其 maxmemory";
    MachineOverfilled { machine, needed, room } Note DataLoss None
        "the servers on machine {machine} get about {needed} together, but it has only {room} left. Move fewer keys \
         there, or add memory"
        "机器 {machine} 上的服务器共将接收约 {needed}，但它只剩 {room}。请减少迁入的键，或增加内存";
    NoRoomInMaxmemory { group, server, needed, room } Note None CheckServer
        "the keys do not fit: group {group} ({server}) gets about {needed}, and has room for {room}. Move fewer slots \
         there, add a group, or raise its maxmemory"
        "空间不足：组 {group}（{server}）将接收约 {needed}，可用空间为 {room}。请减少迁入的槽位、添加组，\
         或调高其 maxmemory";
    NoRoomInMachine { group, server, needed, room } Note None CheckServer
        "the keys do not fit: group {group} ({server}) gets about {needed}, and has room for {room}. Move fewer slots \
         there, add a group, or add memory"
        "空间不足：组 {group}（{server}）将接收约 {needed}，可用空间为 {room}。请减少迁入的槽位、添加组，或增加内存";

    // Replies to other calls.
    BackupAge { minutes } Note None None
        "the backup was taken {minutes} minutes ago: later changes are lost, unless a proxy's topology has them"
        "备份创建于 {minutes} 分钟前：此后的变更已丢失，除非代理的拓扑中包含它们";
    BackupLostProxies {} Note None ListProxies
        "every proxy is listed as lost until it registers again"
        "每个代理在重新注册之前都会显示为失去连接";
    BackupAdmitsUsers {} Note None None
        "the backup has no user default, so each proxy's session_auth lets clients in. If that user was set or turned \
         off later, and no proxy has it, repeat that with `codis-admin user set default`"
        "该备份中没有 default 用户，因此各代理的 session_auth 可供客户端登录。若此后设置或停用过该用户且没有代理保存它，\
         请用 `codis-admin user set default` 重新设置";
    CertificateExpires { setting, holders, time } Risk None None
        "the certificate in {setting} of {holders} expires at {time}: renew its file, which is then read again"
        "{holders} 的 {setting} 中的证书将于 {time} 过期：请更新其文件，文件随后会被重新读取";
    ClockOff { addresses, seconds } Risk DataLoss None
        "the clock of {addresses} is off by {seconds} s: synchronise it. A server whose clock is ahead expires keys \
         early as the master"
        "{addresses} 的时钟偏差为 {seconds} 秒：请同步该时钟。时钟偏快的服务器成为主节点后会让键提前过期";
    CertificateExpired { setting, holders, time } Risk Errors None
        "the certificate in {setting} of {holders} has expired at {time}: renew its file, which is then read again"
        "{holders} 的 {setting} 中的证书已于 {time} 过期：请更新其文件，文件随后会被重新读取";
    UsersNeedPassword { users } Outage Errors None
        "these users cannot log in, because backups hold no passwords and no later revocations: {users}. Start a proxy \
         that had them, or run `codis-admin user set` for each with a password, nopass, or resetpass for a certificate"
        "这些用户无法登录，因为备份不含密码，也不含此后的撤销：{users}。请启动一个曾持有这些用户的代理，或用 \
         `codis-admin user set` 为每个用户设置密码、nopass，或为使用证书的用户设置 resetpass";
    UsersWithoutPassword { users } Note None None
        "these users have no password, so only a client certificate can log in as them: {users}. `codis-admin user \
         set` with --password-file gives them one"
        "这些用户没有密码，只能通过客户端证书登录：{users}。可用 `codis-admin user set` 加 --password-file 为其设置密码";
    UsersOff { users } Note None None
        "these users are off, so nobody can log in as them until they get the rule `on`: {users}"
        "这些用户已停用，在获得规则 `on` 之前无人能以其身份登录：{users}";
    UsersDefinedTwice { users, proxies } Note None None
        "these users of the product replace those in the configuration of {proxies}: {users}. Remove their [[users]] \
         sections there, and session_auth for `default`"
        "产品的这些用户取代了 {proxies} 的配置中的同名用户：{users}。请在那里删除其 [[users]] 小节，\
         对 `default` 还应删除 session_auth";
    UsersNotEverywhere { proxies } Risk Unknown ListProxies
        "the change is stored, but {proxies} may still use the former users. Each proxy gets the change when it \
         reaches the leader. Stop one that cannot, and remove one that is gone with `codis-admin proxy remove`"
        "更改已保存，但 {proxies} 可能仍在使用原来的用户。每个代理连上领导者后就会获得更改。\
         请停止无法连上的代理，并用 `codis-admin proxy remove` 移除已不存在的代理";
    UsersNotAtStopped { proxies } Note None ListProxies
        "{proxies} has stopped with the former users. If it starts while there is no leader, it admits them until it \
         reaches one. To prevent that, delete the file `topology` in its data_dir"
        "{proxies} 已停止，其副本中仍是原来的用户。若它在没有领导者时启动，会在连上领导者之前一直接受这些用户。\
         如需避免，请删除其 data_dir 中的 `topology` 文件";
    ProxyLeaving { proxy } Note Unknown ListProxies
        "proxy {proxy} may still run: it is being shut out of every server, and is listed as leaving until then"
        "代理 {proxy} 可能仍在运行：正在让所有服务器拒绝它，在此之前它显示为正在退出";
    ProxyAdded { proxy, address } Note None None
        "the proxy at {address} follows this metadata group as {proxy}"
        "代理 {address} 已作为 {proxy} 跟随本元数据组";
    ProxyReplaced { pid, proxy } Note None None
        "process {pid} serves now, as proxy {proxy}"
        "进程 {pid} 现已作为代理 {proxy} 提供服务";
    SettingsChanged { settings } Note None None
        "changed: {settings}"
        "已变更：{settings}";
    SettingsNeedRestart { settings } Note None RestartProxy
        "needs a restart (codis-admin proxy restart): {settings}"
        "需要重启（codis-admin proxy restart）：{settings}";
    ProxyRemark { remark } Note Unknown None
        "{remark}"
        "{remark}";

    // Why a member does not answer a call.
    MemberStarting { reason } Risk None None
        "this member is starting: {reason}"
        "此成员正在启动：{reason}";
    NoLeader {} Risk None ListMembers
        "no leader is known: an election is under way"
        "目前没有领导者：正在进行选举";
    OtherSite {} Note None None
        "this request came from a page of another site: open the page of this member"
        "此请求来自其他网站的页面：请打开此成员的页面";
    BodyNotJson {} Note None None
        "the body must be JSON, with the header Content-Type: application/json"
        "请求体必须是 JSON，并带有请求头 Content-Type: application/json";
    PasswordMissing {} Note None None
        "the product's password (product_auth) is required"
        "需要产品密码（product_auth）";
    WrongPassword {} Note None None
        "this is not the product's password"
        "密码不正确";
    ReadOnly {} Note None None
        "this login can change nothing: log in with the product's password (product_auth)"
        "此登录为只读：请使用产品的密码（product_auth）登录";
    OnlyFromItsMachine {} Note None None
        "without a password this member serves only its own machine: set product_auth, or protected_mode = false"
        "未设置密码时，此成员只服务本机：请设置 product_auth，或 protected_mode = false";
    TooManyPasswords {} Note None None
        "too many wrong passwords came from this address: wait a minute"
        "此地址输错密码的次数过多：请等一分钟";
    HostNeedsPassword { host } Note None None
        "without a password this page works only with an IP address or localhost, not with {host}: set product_auth"
        "未设置密码时只能通过 IP 地址或 localhost 访问，不能使用 {host}：请设置 product_auth";
}
