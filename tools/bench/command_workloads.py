"""The workloads of tools/bench/command-costs.

A workload is a line of requests with semicolons between them, and {i} is a new number in each repetition. A command
that removes data is paired with one that adds it again. Commands without arguments need no line.
"""

import hashlib

SCRIPT = "return redis.call('GET', KEYS[1])"
SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()
LIBRARY = ("#!lua name={0}\nredis.register_function{{function_name='{0}', flags={{'no-writes'}}, "
           "callback=function(keys) return redis.call('GET', keys[1]) end}}")

# The requests that run before each workload, on empty databases.
DATA = f"""
MSET s hello s2 help n 1 bits abc; RPUSH l a b c d; SADD set a b c; SADD set2 b c d; ZADD z 1 a 2 b 3 c
ZADD z2 1 b 2 d; HSET h f 1 g 2; PFADD p a b c; PFADD p2 c d; GEOADD g 13 38 a 15 37 b; XADD x 1-1 f v
XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; JSON.SET j $ '{{"n":1,"s":"a","a":[1,2],"b":true,"o":{{"k":1}}}}'
SCRIPT LOAD "{SCRIPT}"
""".replace("\n", ";")

FLUSHES = ["SET k{i} v; FLUSHDB", "SET k{i} v; FLUSHDB ASYNC",
           "MSET" + "".join(f" k{n} v" for n in range(100)) + "; FLUSHDB"]

# The most that each may cost on either port, relative to Valkey.
TARGETS = {
    **dict.fromkeys(FLUSHES, 2),
    **dict.fromkeys(["INFO", "INFO clients", "INFO replication", "INFO everything"], 3),
    **dict.fromkeys([f"{kind}SUBSCRIBE c{{i}}; {kind}UNSUBSCRIBE c{{i}}" for kind in ("", "P", "S")], 3),
    "SUBSCRIBE __keyspace@3__:{i}; UNSUBSCRIBE": 3,
    f'SCRIPT LOAD "{SCRIPT}"': 3,
}

WORKLOADS = [*TARGETS, f'FUNCTION LOAD "{LIBRARY.format("b")}"; FUNCTION DELETE b',
             f'FUNCTION FLUSH; FUNCTION LOAD "{LIBRARY.format("a")}"', "FUNCTION RESTORE {functions} REPLACE",
             *(line.strip() for part in f"""
GET s | SET s v | SETEX s 99 v | PSETEX s 99999 v | SETNX k{{i}} v | GETSET s v | GETEX s EX 99 | SET k v; GETDEL k
APPEND s x | STRLEN s | GETRANGE s 0 2 | SUBSTR s 0 2 | SETRANGE s 1 x | INCR n | DECR n | INCRBY n 2 | DECRBY n 2
INCRBYFLOAT n 0.5 | MGET s s2 n | MSET a 1 b 2 | MSETNX a{{i}} 1 b{{i}} 2 | MSETEX 2 a 1 b 2 EX 99 | LCS s s2
SET k v; DELIFEQ k v | SET k v; DELEX k IFEQ v | DIGEST s | INCREX n | SDIFFCARD 2 set set2 | SUNIONCARD 2 set set2
SETBIT bits 7 1 | GETBIT bits 7 | BITCOUNT bits | BITPOS bits 1 | BITOP OR k bits s | BITFIELD bits INCRBY u8 0 1
BITFIELD_RO bits GET u8 0 | PFADD p {{i}} | PFCOUNT p | PFMERGE p3 p p2
SET k v; DEL k | SET k v; UNLINK k | EXISTS s | TOUCH s | TYPE s | TTL s | PTTL s | EXPIRETIME s | PEXPIRETIME s
EXPIRE s 99; PERSIST s | PEXPIRE s 99999 | EXPIREAT s 9999999999 | PEXPIREAT s 9999999999999 | DUMP s | KEYS * | SCAN 0
RENAME s k; RENAME k s | RENAMENX s k; RENAMENX k s | COPY s k REPLACE | SET k{{i}} v; MOVE k{{i}} 4 | SELECT 3
OBJECT ENCODING s | OBJECT FREQ s | OBJECT IDLETIME s | OBJECT REFCOUNT s | MEMORY USAGE s
LPUSH l x; LPOP l | RPUSH l x; RPOP l | LPUSHX l x; BLPOP l 1 | RPUSHX l x; BRPOP l 1 | LPUSH l x; LMPOP 1 l LEFT
LPUSH l x; BLMPOP 1 1 l LEFT | LMOVE l l LEFT RIGHT | BLMOVE l l LEFT RIGHT 1 | RPOPLPUSH l l | BRPOPLPUSH l l 1
LLEN l | LINDEX l 1 | LRANGE l 0 -1 | LPOS l c | LSET l 1 x | LINSERT l BEFORE b x; LREM l 1 x | RPUSH l x; LTRIM l 0 3
SADD set x; SREM set x | SADD set {{i}}; SPOP set | SMOVE set set2 a; SMOVE set2 set a | SCARD set | SMEMBERS set
SISMEMBER set a | SMISMEMBER set a x | SRANDMEMBER set | SSCAN set 0 | SDIFF set set2 | SINTER set set2
SUNION set set2 | SINTERCARD 2 set set2 | SDIFFSTORE k set set2 | SINTERSTORE k set set2 | SUNIONSTORE k set set2
HSET h k v; HDEL h k | HMSET h f 1 | HSETNX h f 1 | HGET h f | HMGET h f g | HGETALL h | HKEYS h | HVALS h | HLEN h
HEXISTS h f | HSTRLEN h f | HINCRBY h f 1 | HINCRBYFLOAT h f 0.5 | HRANDFIELD h | HSCAN h 0 | HTTL h FIELDS 1 f
HPTTL h FIELDS 1 f | HEXPIRETIME h FIELDS 1 f | HPEXPIRETIME h FIELDS 1 f | HPEXPIRE h 99999 FIELDS 1 f
HEXPIRE h 99 FIELDS 1 f; HPERSIST h FIELDS 1 f | HEXPIREAT h 9999999999 FIELDS 1 f | HGETEX h EX 99 FIELDS 1 f
HPEXPIREAT h 9999999999999 FIELDS 1 f | HSETEX h EX 99 FIELDS 1 f 1 | HSET h k v; HGETDEL h FIELDS 1 k
ZADD z 9 x; ZREM z x | ZINCRBY z 1 c | ZADD z 0 x; ZPOPMIN z | ZADD z 9 x; ZPOPMAX z | ZADD z 0 x; BZPOPMIN z 1
ZADD z 9 x; BZPOPMAX z 1 | ZADD z 0 x; ZMPOP 1 z MIN | ZADD z 0 x; BZMPOP 1 1 z MIN | ZADD z 0 x; ZREMRANGEBYRANK z 0 0
ZADD z 0 x; ZREMRANGEBYSCORE z 0 0 | ZADD z 9 x; ZREMRANGEBYLEX z [x + | ZCARD z | ZCOUNT z 1 2 | ZLEXCOUNT z - +
ZSCORE z a | ZMSCORE z a b | ZRANK z b | ZREVRANK z b | ZRANDMEMBER z | ZSCAN z 0 | ZRANGE z 0 -1 | ZREVRANGE z 0 -1
ZRANGEBYSCORE z 1 2 | ZREVRANGEBYSCORE z 2 1 | ZRANGEBYLEX z - + | ZREVRANGEBYLEX z + - | ZRANGESTORE k z 0 -1
ZDIFF 2 z z2 | ZINTER 2 z z2 | ZUNION 2 z z2 | ZINTERCARD 2 z z2 | ZDIFFSTORE k 2 z z2 | ZINTERSTORE k 2 z z2
ZUNIONSTORE k 2 z z2 | GEOADD g 14 37 {{i}} | GEODIST g a b | GEOHASH g a | GEOPOS g a | GEORADIUS g 14 37 200 km
GEORADIUS_RO g 14 37 200 km | GEORADIUSBYMEMBER g a 200 km | GEORADIUSBYMEMBER_RO g a 200 km
GEOSEARCH g FROMMEMBER a BYRADIUS 200 km | GEOSEARCHSTORE k g FROMMEMBER a BYRADIUS 200 km
XADD x * f v; XTRIM x MAXLEN 9 | XADD x 2-{{i}} f v; XDEL x 2-{{i}} | XADD x 2-{{i}} f v; XDELEX x IDS 1 2-{{i}}
XADD x 2-{{i}} f v; XREADGROUP GROUP g c STREAMS x >; XACK x g 2-{{i}} | XLEN x | XRANGE x - + | XREVRANGE x + -
XADD x 2-{{i}} f v; XREADGROUP GROUP g c STREAMS x >; XACKDEL x g IDS 1 2-{{i}} | XREAD STREAMS x 0
XREAD BLOCK 9 STREAMS x 0 | XPENDING x g | XCLAIM x g c 0 1-1 | XAUTOCLAIM x g c 0 0 | XSETID x 2-{{i}} | XINFO STREAM x
XINFO GROUPS x | XINFO CONSUMERS x g | XGROUP CREATE x k 0; XGROUP DESTROY x k | XGROUP SETID x g 0
XGROUP CREATECONSUMER x g k; XGROUP DELCONSUMER x g k
JSON.SET j $.n 2 | JSON.GET j $.a | JSON.MGET j j $.n | JSON.MSET j $.n 2 | JSON.MERGE j $.n 2 | JSON.TYPE j $.n
JSON.SET j $.k 1; JSON.DEL j $.k | JSON.SET j $.k 1; JSON.FORGET j $.k | JSON.CLEAR j $.o | JSON.TOGGLE j $.b
JSON.NUMINCRBY j $.n 1 | JSON.NUMMULTBY j $.n 1 | JSON.STRAPPEND j $.s '"x"' | JSON.STRLEN j $.s | JSON.RESP j
JSON.ARRAPPEND j $.a 1; JSON.ARRPOP j $.a | JSON.ARRINSERT j $.a 0 1; JSON.ARRTRIM j $.a 0 1 | JSON.ARRLEN j $.a
JSON.ARRINDEX j $.a 2 | JSON.OBJKEYS j | JSON.OBJLEN j | JSON.DEBUG MEMORY j
MULTI; INCR n; EXEC | MULTI; DISCARD | WATCH n; UNWATCH | WATCH n; MULTI; INCR n; EXEC | INCR n; WAIT 1 0
WAITAOF 0 0 0 | EVAL "{SCRIPT}" 1 s | EVAL_RO "{SCRIPT}" 1 s | EVALSHA {SHA} 1 s | EVALSHA_RO {SHA} 1 s
EVALSHA {"0" * 40} 0 | FCALL a 1 s | FCALL_RO a 1 s | SCRIPT LOAD "return {{i}}" | SCRIPT EXISTS {SHA}
SCRIPT EXISTS {"0" * 40} | SCRIPT SHOW {SHA} | SCRIPT DEBUG NO
PUBLISH c m | SPUBLISH c m | PUBSUB NUMSUB c | PUBSUB SHARDNUMSUB c | ECHO x | AUTH app secret | HELLO 2
RESET; AUTH app secret; SELECT 3 | CLIENT SETNAME x | CLIENT SETINFO LIB-NAME x | CLIENT REPLY ON | CLIENT NO-TOUCH OFF
CLIENT CAPA x | CLIENT TRACKING ON; CLIENT TRACKING OFF | CLIENT TRACKING ON BCAST PREFIX {{i}}; CLIENT TRACKING OFF
CLIENT TRACKING ON OPTIN; CLIENT CACHING YES; GET s; CLIENT TRACKING OFF | COMMAND INFO get | COMMAND DOCS get
COMMAND GETKEYS GET s | COMMAND GETKEYSANDFLAGS GET s | ACL CAT read | CLUSTERSCAN 0 | QUIT
""".split("\n") for line in part.split(" | ") if line.strip())]
