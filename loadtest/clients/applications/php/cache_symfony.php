<?php
// Symfony Cache with tags: after a tag is invalidated, its items are gone, and all others stay.
// Its script deletes keys that it has not declared. It leaves a key to the client only if that gives an error.

require "Symfony/Component/Cache/autoload.php";

use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

function expect($got, $wanted, $what)
{
    if ($got !== $wanted) {
        throw new Exception("$what: got " . json_encode($got) . ", wanted " . json_encode($wanted));
    }
}

$cache = new RedisTagAwareAdapter(RedisAdapter::createConnection("redis://$argv[1]"), uniqid("app"));
$names = fn ($kind) => array_map(fn ($n) => "$kind-" . md5("$n"), range(1, 40));
$hits = fn ($kind) => count(array_filter([...$cache->getItems($names($kind))], fn ($item) => $item->isHit()));

foreach (["product", "user", "page"] as $kind) {
    foreach ($names($kind) as $name) {
        $value = $cache->get($name, fn ($item) => $item->tag([$kind, "all"])->getKey());
        expect($value, $name, "a computed item");
    }
    expect($hits($kind), 40, "stored items");
}

expect($cache->invalidateTags(["product"]), true, "the invalidation");
expect($hits("product"), 0, "stale items");
expect([$hits("user"), $hits("page")], [40, 40], "items with other tags");

expect($cache->deleteItems(array_slice($names("user"), 0, 10)), true, "the deletion");
expect($hits("user"), 30, "items after the deletion");

expect($cache->invalidateTags(["all"]), true, "the invalidation");
expect([$hits("user"), $hits("page")], [0, 0], "stale items");
