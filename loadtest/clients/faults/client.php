<?php
// A client of phpredis, for run.py: client.php LIBRARY MODE HOST:PORT,... MASTER

[, , $mode, $addresses, $master] = $argv;
$seeds = explode(",", $addresses);

// phpredis leaves it to the application to ask the sentinels.
function master(array $sentinels, string $name): array
{
    foreach ($sentinels as $sentinel) {
        [$host, $port] = explode(":", $sentinel);
        try {
            $asked = version_compare(phpversion("redis"), "6", "<")
                ? new RedisSentinel($host, (int) $port)
                : new RedisSentinel(["host" => $host, "port" => (int) $port]);
            return $asked->getMasterAddrByName($name) ?: throw new RedisException("unknown master");
        } catch (RedisException) {
            continue;
        }
    }
    throw new RedisException("no sentinel names a master for $name");
}

function connect(string $mode, array $seeds, string $master): Redis|RedisCluster
{
    if ($mode === "cluster") {
        // Without a timeout, phpredis follows no MOVED.
        return new RedisCluster(null, $seeds, 10, 10);
    }
    [$host, $port] = $mode === "sentinel" ? master($seeds, $master) : explode(":", $seeds[0]);
    $redis = new Redis();
    $redis->connect($host, (int) $port);
    return $redis;
}

function scan(Redis|RedisCluster $redis): array
{
    $found = [];
    foreach ($redis instanceof Redis ? [null] : $redis->_masters() as $node) {
        $cursor = null;
        do {
            $keys = $node ? $redis->scan($cursor, $node, "*", 100) : $redis->scan($cursor, "*", 100);
            array_push($found, ...($keys ?: []));
        } while ($cursor != 0);
    }
    return $found;
}

$redis = null;
while ($line = fgets(STDIN)) {
    $request = json_decode($line);
    try {
        // A RedisCluster keeps its first list of masters. The manual says to restart such a worker
        // after a join, which happens here before it lists the keys.
        if ($mode === "cluster" && count($request) === 1) {
            $redis = null;
        }
        $redis ??= connect($mode, $seeds, $master);
        $redis->clearLastError();
        $value = match ($request[0]) {
            "push" => $redis->rPush($request[1], $request[2]),
            "last" => $redis->lIndex($request[1], -1),
            "scan" => scan($redis),
            "keys" => $redis->keys("*"),
            "dbsize" => $redis instanceof Redis
                ? $redis->dbSize()
                : array_sum(array_map($redis->dbSize(...), $redis->_masters())),
        };
        $reply = $value === false ? ["error" => $redis->getLastError() ?? "false"] : ["value" => $value];
    } catch (RedisException | RedisClusterException $error) {
        $reply = ["error" => $error->getMessage()];
        // As an application does in its next web request.
        $redis = null;
    }
    echo json_encode($reply), "\n";
}
