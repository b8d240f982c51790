"""Command templates newer than Redis 7.2, for newer.py: (weight, makers, template).

In makers, r means that Redis 8.6 has the command and v that Valkey 9.1 has it. Older commands are included to create
data. Nothing depends on time: hash fields expire in the far future, and CLAIM finds only new entries."""

ROWS = [
    (8, "rv", "SET {ks} {w}"), (4, "rv", "SET {ks} 12345"), (4, "rv", "GET {ks}"), (1, "rv", "RPUSH {ks} a"),
    (4, "rv", "SET {ks} {w} IFEQ (12345|{w}) [GET] [EX 100000|KEEPTTL]"),
    (4, "r", "SET {ks} {w} IFNE (12345|{w}) [GET] [PX 100000000|KEEPTTL]"),
    (4, "r", "SET {ks} {w} (IFDEQ|IFDNE) (f34099ede96b5581|F34099EDE96B5581|2d06800538d394c2) [GET]"),
    (1, "r", "SET {ks} {w} (IFDEQ|IFDNE) 1"),  # with GET, Redis 8.6 answers twice
    (3, "r", "DIGEST ({ks}|{ks}|{kl})"), (3, "v", "DELIFEQ {ks} (12345|{w})"),
    (3, "r", "DELEX {ks} [IFEQ 12345|IFNE 12345|IFDEQ f34099ede96b5581|IFDNE f34099ede96b5581|BAD 1|IFEQ]"),
    (3, "rv", "MSETEX 2 {ks} {w} {ks} {w} [NX|XX] [EX 100000|PX 100000000|EXAT 4102444800|PXAT 4102444800000|KEEPTTL]"),
    (1, "r", "MSETEX (0|-1|x|3|1) {ks} {w} {ks} {w}"), (2, "rv", "PEXPIRETIME {ks}"),
    (3, "rv", "SET {kb} {w}"), (2, "rv", "SETBIT {kb} {off} 1"),
    (4, "r", "BITOP (DIFF|DIFF1|ANDOR|ONE) {kb} {kb} {kb}*"), (3, "rv", "GET {kb}"),

    (12, "r", "XADD {kx} [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [MAXLEN [=|~] {int>=0}|MINID [=|~] {rid}] {newid} {f} {w}"),
    (5, "r", "XADD {kx} {newid} {f} {w}"),
    (4, "r", "XTRIM {kx} (MAXLEN|MINID) [=|~] {int>=0} [KEEPREF|DELREF|ACKED]"),
    (2, "r", "XTRIM {kx} MAXLEN ~ {int>=0} LIMIT {int>=0} (KEEPREF|DELREF|ACKED)"),
    (4, "r", "XDELEX {kx} [KEEPREF|DELREF|ACKED] IDS (1 {xid}|2 {xid} {xid}|2 {rid} {xid}|0 1|3 1)"),
    (4, "r", "XACKDEL {kx} {cg} [KEEPREF|DELREF|ACKED] IDS (1 {xid}|2 {xid} {xid}|2 {rid} {xid}|0 1|3 1)"),
    (3, "r", "XGROUP CREATE {kx} {cg} ($|0) [MKSTREAM]"), (1, "r", "XGROUP DESTROY {kx} {cg}"),
    (6, "r", "XREADGROUP GROUP {cg} {consumer} [COUNT {int>=0}] [CLAIM 999999999] [NOACK] STREAMS {gkeysids}"),
    (3, "r", "XACK {kx} {cg} {xid}+"), (3, "r", "XPENDING {kx} {cg}"), (4, "r", "XRANGE {kx} - +"), (2, "r", "XLEN {kx}"),
    (3, "r", "XREAD [COUNT {int>=0}] STREAMS {kx} {kx} + (+|0)"),

    (3, "rv", "HSET {kh} {f} {w}"), (2, "rv", "ZADD {kz} {i} {m}"), (1, "rv", "DEL ({ks}|{kh}|{kz}|{kx})"),
    (2, "rv", "HSCAN {kh} 0 COUNT 1000 NOVALUES"), (2, "v", "ZSCAN {kz} 0 COUNT 1000 NOSCORES"),
    (2, "v", "GEOADD {kg} {lon} {lat} {mem}"),
    (2, "v", "(GEOSEARCH|GEOSEARCHSTORE {dst}) {kg} BYPOLYGON (3 -10 -10 30 -10 10 60|4 0 0 20 0 20 50 0 50|2 0 0 1 1) ASC"),

    (3, "rv", "HSETEX {kh} [FNX|FXX] [PXAT 4102444800000|EXAT 4102444800|KEEPTTL] FIELDS 1 {f} {w}"),
    (1, "rv", "HSETEX {kh} (EX 100000|PX 100000000) FIELDS 1 f4 {w}"),
    (1, "v", "HSETEX {kh} (NX|XX) FIELDS 1 {f} {w}"),
    (2, "rv", "(HPEXPIREAT {kh} 4102444800000|HEXPIREAT {kh} 4102444800) [NX|XX|GT|LT] FIELDS 2 f1 {f}"),
    (1, "rv", "(HEXPIRE {kh} 100000|HPEXPIRE {kh} 100000000) [NX|XX] FIELDS 1 f4"),
    (1, "rv", "(HEXPIRE|HPEXPIRE) {kh} 100000 (GT|LT) FIELDS 1 nofield"),
    (2, "rv", "HGETEX {kh} [PXAT 4102444800000|EXAT 4102444800|PERSIST] FIELDS 2 f1 {f}"),
    (1, "rv", "HGETEX {kh} (EX 100000|PX 100000000) FIELDS 1 f4"),
    (2, "rv", "HPERSIST {kh} FIELDS 1 {f}"), (1, "rv", "HGETDEL {kh} FIELDS 1 {f}"),
    (2, "rv", "HPEXPIRETIME {kh} FIELDS 2 f1 f2"), (1, "rv", "HEXPIRETIME {kh} FIELDS 1 f2"),
    (1, "rv", "(HTTL|HPTTL) {kh} FIELDS 1 nofield"),
]
