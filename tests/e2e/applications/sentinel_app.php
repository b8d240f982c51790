<?php
// Predis with Sentinel. It follows the protocol of sentinel_clients.py.
error_reporting(E_ALL & ~E_DEPRECATED);
require 'Predis/autoload.php';

// A PHP application creates a client for each request. Predis sends its reads to a replica until the first write.
function connect()
{
    $sentinels = array_map(fn($address) => "tcp://$address?timeout=10&read_write_timeout=10", explode(' ', getenv('SENTINELS')));
    return new Predis\Client($sentinels, ['replication' => 'sentinel', 'service' => getenv('MASTER_NAME')]);
}

$kind = $argv[1];
for (;; usleep(100000)) {
    try {
        $client = connect();
        $client->strlen('predis');
        if ($kind == 'write') {
            $client->incr('predis');
        }
        echo "$kind\n";
    } catch (Exception $error) {
        echo "$kind-error " . json_encode($error->getMessage()) . "\n";
    }
}
