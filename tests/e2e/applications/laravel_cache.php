<?php
// Laravel's cache store with Predis: a write, a read, a lock and `flush`.
require "Predis/autoload.php";
require "Illuminate/Cache/autoload.php";
require "Illuminate/Redis/autoload.php";

$url = parse_url(getenv("REDIS_URL"));
$server = ["host" => $url["host"], "port" => $url["port"], "username" => $url["user"], "password" => $url["pass"],
           "database" => substr($url["path"], 1)];
$redis = new Illuminate\Redis\RedisManager(null, "predis", ["default" => $server]);

$cache = new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($redis));
$cache->put("page", "laravel", 3600);
$value = $cache->lock("lock", 60)->get(fn () => $cache->get("page"));
$cache->flush();
exit($value === "laravel" && $cache->get("page") === null ? 0 : 1);
