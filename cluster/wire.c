/* Bytes <-> struct frame (see wire.h). */
#include "cluster/wire.h"

#include "common/assert.h"

enum {
    AT_LENGTH = 4,
    AT_VERSION = 8,
    AT_PORT = 10,
    AT_TYPE = 12,
    AT_COUNT = 14,
    AT_CURRENT_EPOCH = 16,
    AT_CONFIG_EPOCH = 24,
    AT_OFFSET = 32,
    AT_SENDER = 40,
    AT_SLOTS = 80,
    AT_MASTER = 2128,
    AT_IP = 2168,
    AT_EXTENSIONS = 2214,
    AT_SECRET = 2216,
    AT_ECHO = 2224,
    AT_LINEAGE = 2232,
    AT_QUIET = 2240,
    AT_PROTECTION = 2244,
    AT_OWNERSHIP = 2245,
    AT_OTHER_PORT = 2246,
    AT_BUS_PORT = 2248,
    AT_FLAGS = 2250,
    AT_STATE = 2252,
    AT_MFLAGS = 2253,
};
enum { SHORT_TYPE = 0x8000 };

static uint16_t get16(const char *p)
{
    const uint8_t *u = (const uint8_t *)p;
    return (uint16_t)(u[0] << 8 | u[1]);
}

static uint32_t get32(const char *p)
{
    return (uint32_t)get16(p) << 16 | get16(p + 2);
}

static uint64_t get64(const char *p)
{
    return (uint64_t)get32(p) << 32 | get32(p + 4);
}

static void put16(char *p, uint16_t v)
{
    p[0] = (char)(v >> 8);
    p[1] = (char)v;
}

static void put32(char *p, uint32_t v)
{
    put16(p, (uint16_t)(v >> 16));
    put16(p + 2, (uint16_t)v);
}

static void put64(char *p, uint64_t v)
{
    put32(p, (uint32_t)(v >> 32));
    put32(p + 4, (uint32_t)v);
}

bool wire_name_ok(const char *name)
{
    uint8_t bad = 0;
    for (int i = 0; i < CLUSTER_NAME; i++) /* without branches, so that the compiler vectorizes it */
        bad |= ((uint8_t)(name[i] - '0') > 9) & ((uint8_t)(name[i] - 'a') > 5);
    return !bad;
}

bool wire_text_ok(struct bytes s)
{
    for (size_t i = 0; i < s.n; i++) {
        unsigned char byte = (unsigned char)s.p[i];
        if (byte <= ' ' || byte == 0x7f || byte == ',' || byte == '"' || byte == '\'' || byte == '=' || byte == '\\')
            return false;
    }
    return true;
}

/* Copies a NUL-padded address. One that nodes.conf cannot hold counts as none. */
static void get_ip(const char *p, char ret[CLUSTER_IP])
{
    size_t n = strnlen(p, CLUSTER_IP);
    memset(ret, 0, CLUSTER_IP);
    if (n < CLUSTER_IP && wire_text_ok(bytes_of(p, n)) && !memchr(p, '@', n))
        memcpy(ret, p, n);
}

static bool is_gossip(unsigned type)
{
    return type == WIRE_PING || type == WIRE_PONG || type == WIRE_MEET;
}

/* ---- decoding ---- */

static bool decode_gossip(struct bytes body, struct frame *f)
{
    size_t n = (size_t)f->count * WIRE_GOSSIP;
    if (n > body.n)
        return false;
    f->gossip = bytes_of(body.p, n);
    f->ext = bytes_of(body.p + n, body.n - n);
    return f->ext.n == 0 || f->mflags[0] & WIRE_EXT_DATA;
}

static bool decode_publish(struct bytes body, struct frame *f)
{
    if (body.n < 8)
        return false;
    uint64_t channel = get32(body.p), message = get32(body.p + 4);
    if (channel + message != body.n - 8)
        return false;
    f->publish.channel = bytes_of(body.p + 8, channel);
    f->publish.message = bytes_of(body.p + 8 + channel, message);
    return true;
}

static bool decode_update(struct bytes body, struct frame *f)
{
    if (body.n != 8 + CLUSTER_NAME + WIRE_SLOTS)
        return false;
    f->update.epoch = get64(body.p);
    f->update.name = body.p + 8;
    f->update.slots = (const uint8_t *)body.p + 8 + CLUSTER_NAME;
    return wire_name_ok(f->update.name);
}

static bool decode_module(struct bytes body, struct frame *f)
{
    if (body.n < 13 || get32(body.p + 8) != body.n - 13)
        return false;
    memcpy(&f->module.id, body.p, 8); /* opaque: as sent */
    f->module.type = (uint8_t)body.p[12];
    f->module.payload = bytes_of(body.p + 13, body.n - 13);
    return true;
}

static bool decode_body(struct bytes body, struct frame *f)
{
    switch (f->type) {
    case WIRE_PING:
    case WIRE_PONG:
    case WIRE_MEET:
        return decode_gossip(body, f);
    case WIRE_FAIL:
        f->fail.name = body.p;
        return body.n == CLUSTER_NAME && wire_name_ok(body.p);
    case WIRE_PUBLISH:
    case WIRE_PUBLISHSHARD:
        return decode_publish(body, f);
    case WIRE_UPDATE:
        return decode_update(body, f);
    case WIRE_MODULE:
        return decode_module(body, f);
    case WIRE_AUTH_REQUEST:
    case WIRE_AUTH_ACK:
    case WIRE_MFSTART:
        return body.n == 0;
    default:
        return false;
    }
}

bool wire_is_short(struct bytes b)
{
    ASSERT(b.n >= WIRE_SHORT_HEADER);
    return get16(b.p + AT_TYPE) & SHORT_TYPE;
}

static bool decode_short(struct bytes b, struct frame *f)
{
    *f = (struct frame){ .type = (uint16_t)(get16(b.p + AT_TYPE) & ~SHORT_TYPE), .is_short = true };
    return (f->type == WIRE_PUBLISH || f->type == WIRE_PUBLISHSHARD) &&
           decode_publish(bytes_of(b.p + WIRE_SHORT_HEADER, b.n - WIRE_SHORT_HEADER), f);
}

bool wire_decode(struct bytes b, struct frame *f)
{
    static const char nobody[CLUSTER_NAME];
    if (b.n < WIRE_SHORT_HEADER || memcmp(b.p, "RCmb", 4) != 0 || get32(b.p + AT_LENGTH) != b.n ||
        get16(b.p + AT_VERSION) != 1)
        return false;
    if (wire_is_short(b))
        return decode_short(b, f);
    if (b.n < WIRE_HEADER)
        return false;
    *f = (struct frame){
        .type = get16(b.p + AT_TYPE),
        .count = get16(b.p + AT_COUNT),
        .port = get16(b.p + AT_PORT),
        .other_port = get16(b.p + AT_OTHER_PORT),
        .bus_port = get16(b.p + AT_BUS_PORT),
        .flags = get16(b.p + AT_FLAGS),
        .extensions = get16(b.p + AT_EXTENSIONS),
        .state = (uint8_t)b.p[AT_STATE],
        .current_epoch = get64(b.p + AT_CURRENT_EPOCH),
        .config_epoch = get64(b.p + AT_CONFIG_EPOCH),
        .offset = get64(b.p + AT_OFFSET),
        .secret = get64(b.p + AT_SECRET),
        .echo = get64(b.p + AT_ECHO),
        .lineage = get64(b.p + AT_LINEAGE),
        .quiet = get32(b.p + AT_QUIET),
        .protection = (uint8_t)b.p[AT_PROTECTION] & 15,
        .defaults = (uint8_t)b.p[AT_PROTECTION] >> 4,
        .ownership = (uint8_t)b.p[AT_OWNERSHIP],
        .sender = b.p + AT_SENDER,
        .slots = (const uint8_t *)b.p + AT_SLOTS,
    };
    memcpy(f->mflags, b.p + AT_MFLAGS, 3);
    get_ip(b.p + AT_IP, f->ip);
    if (!wire_name_ok(f->sender))
        return false;
    if (memcmp(b.p + AT_MASTER, nobody, CLUSTER_NAME) != 0) {
        f->master = b.p + AT_MASTER;
        if (!wire_name_ok(f->master))
            return false;
    }
    return decode_body(bytes_of(b.p + WIRE_HEADER, b.n - WIRE_HEADER), f);
}

unsigned wire_protocol(const struct frame *f)
{
    if (!f->protection && !f->secret && !f->echo)
        return PROTOCOL_NONE; /* Other servers leave these bytes zero, but may come to use more message flags. */
    if (!(f->mflags[1] & WIRE_OURO))
        return PROTOCOL_BEFORE_0_6;
    unsigned announced = f->mflags[1] & PROTOCOL_MAX;
    return announced ? announced : PROTOCOL_0_6;
}

bool wire_gossip_get(struct bytes gossip, size_t i, struct gossip_entry *e)
{
    ASSERT((i + 1) * WIRE_GOSSIP <= gossip.n);
    const char *p = gossip.p + i * WIRE_GOSSIP;
    if (!wire_name_ok(p))
        return false;
    e->name = p;
    e->ping_sent_s = get32(p + 40);
    e->pong_received_s = get32(p + 44);
    get_ip(p + 48, e->ip);
    e->port = get16(p + 94);
    e->bus_port = get16(p + 96);
    e->flags = get16(p + 98);
    e->other_port = get16(p + 100);
    return true;
}

void wire_gossip_put(char *p, const struct gossip_entry *e)
{
    memset(p, 0, WIRE_GOSSIP);
    memcpy(p, e->name, CLUSTER_NAME);
    put32(p + 40, e->ping_sent_s);
    put32(p + 44, e->pong_received_s);
    memcpy(p + 48, e->ip, strnlen(e->ip, CLUSTER_IP - 1));
    put16(p + 94, e->port);
    put16(p + 96, e->bus_port);
    put16(p + 98, e->flags);
    put16(p + 100, e->other_port);
}

/* ---- extensions ---- */

/* The metrics of a node:
 *
 *   0 version 1  2 busy  4 commands a second  8 memory  16 maxmemory  24 clients  28 replica's lag in ms
 *   32 hottest slot  34 its share  36 http port  38 flags: 1, and the symptoms in the higher bits
 *   40 own lag in ms  44 migrating slots  46 their progress  48 digest of the settings  52 digest of the users
 *   56 min-replicas-to-write  58 number of witnesses  60 gateway port  62 gateway TLS port
 *   64 the first 8 bytes of each witness's node ID
 *
 * A node with a discovery port or a replica port appends:
 *
 *   0 discovery port  2 its TLS port  4 replica port  6 its TLS port  8 digest of the name  12 flags
 *
 * Shares are in 1/10000; all bits set: there is none. A later version may be longer; one that changes what is here has
 * another number. */
enum { FIGURES_DIGESTS_AT = 48, FIGURES_NEEDS_AT = 56, FIGURES_WITNESSES_AT = 64 };
enum { FIGURES_VERSION = 1, WHOLE = 10000 };
enum { FIGURES_GATEWAY_AT = 60 }; /* A node without either port sets all bits, because Ouro 0.6.0 ignores zeros. */
enum { FIGURES_NO_REPEATS = 1 };  /* Without this flag, Ouro 0.6.0 would send its metrics every second. */
enum { DISCOVERY_SIZE = 16, DISCOVERY_HAS_PASSWORD = 1, DISCOVERY_HAS_COPY = 2 };

static double get_share(const char *p)
{
    uint16_t v = get16(p);
    return v < WHOLE ? (double)v / WHOLE : 1;
}

static void put_share(char *p, double share)
{
    put16(p, share <= 0 ? 0 : share >= 1 ? WHOLE : (uint16_t)(share * WHOLE + 0.5));
}

static size_t discovery_size(const struct cluster_discovery *d)
{
    return d->port || d->tls_port || d->replica_port || d->replica_tls_port ? DISCOVERY_SIZE : 0;
}

static struct cluster_discovery get_discovery(const char *p)
{
    return (struct cluster_discovery){
        .port = get16(p),
        .tls_port = get16(p + 2),
        .replica_port = get16(p + 4),
        .replica_tls_port = get16(p + 6),
        .name_digest = get32(p + 8),
        .has_password = get16(p + 12) & DISCOVERY_HAS_PASSWORD,
        .has_recent_copy = get16(p + 12) & DISCOVERY_HAS_COPY,
    };
}

static void put_discovery(char *p, const struct cluster_discovery *d)
{
    put16(p, d->port);
    put16(p + 2, d->tls_port);
    put16(p + 4, d->replica_port);
    put16(p + 6, d->replica_tls_port);
    put32(p + 8, d->name_digest);
    put16(p + 12, (uint16_t)(d->has_password * DISCOVERY_HAS_PASSWORD | d->has_recent_copy * DISCOVERY_HAS_COPY));
}

static bool get_figures(struct bytes data, struct cluster_figures *f)
{
    if (data.n < FIGURES_WITNESSES_AT || get16(data.p) != FIGURES_VERSION)
        return false;
    size_t witnesses = get16(data.p + FIGURES_NEEDS_AT + 2);
    if (witnesses > CLUSTER_WITNESSES || data.n < FIGURES_WITNESSES_AT + 8 * witnesses)
        return false;
    uint32_t lag = get32(data.p + 28);
    uint16_t slot = get16(data.p + 32);
    *f = (struct cluster_figures){
        .busy = get_share(data.p + 2),
        .commands = get32(data.p + 4),
        .memory = get64(data.p + 8),
        .maxmemory = get64(data.p + 16),
        .clients = get32(data.p + 24),
        .replica_lag_ms = lag == UINT32_MAX ? -1 : (int64_t)lag,
        .heaviest_slot = slot < CLUSTER_SLOTS ? slot : -1,
        .heaviest_share = get_share(data.p + 34),
        .http_port = get16(data.p + 36),
        .symptoms = get16(data.p + 38) >> 1,
        .own_lag_ms = get32(data.p + 40),
        .migrating = get16(data.p + 44),
        .migrated = get_share(data.p + 46),
        .is_known = true,
    };
    for (size_t i = 0; i < CLUSTER_DIGESTS; i++)
        f->digests[i] = get32(data.p + FIGURES_DIGESTS_AT + 4 * i);
    f->min_replicas = get16(data.p + FIGURES_NEEDS_AT);
    f->witnesses_n = (uint8_t)witnesses;
    uint32_t ports = get32(data.p + FIGURES_GATEWAY_AT);
    f->gateway_port = ports == UINT32_MAX ? 0 : (uint16_t)(ports >> 16);
    f->gateway_tls_port = ports == UINT32_MAX ? 0 : (uint16_t)ports;
    for (size_t i = 0; i < witnesses; i++)
        f->witnesses[i] = get64(data.p + FIGURES_WITNESSES_AT + 8 * i);
    size_t discovery_at = FIGURES_WITNESSES_AT + 8 * witnesses;
    if (data.n >= discovery_at + DISCOVERY_SIZE)
        f->discovery = get_discovery(data.p + discovery_at);
    return true;
}

static void put_figures(char *p, const struct cluster_figures *f)
{
    int64_t lag = f->replica_lag_ms;
    put16(p, FIGURES_VERSION);
    put_share(p + 2, f->busy);
    put32(p + 4, f->commands);
    put64(p + 8, f->memory);
    put64(p + 16, f->maxmemory);
    put32(p + 24, f->clients);
    put32(p + 28, lag < 0 ? UINT32_MAX : lag >= UINT32_MAX ? UINT32_MAX - 1 : (uint32_t)lag);
    put16(p + 32, f->heaviest_slot < 0 ? UINT16_MAX : (uint16_t)f->heaviest_slot);
    put_share(p + 34, f->heaviest_share);
    put16(p + 36, f->http_port);
    put16(p + 38, (uint16_t)(f->symptoms << 1 | FIGURES_NO_REPEATS));
    put32(p + 40, f->own_lag_ms);
    put16(p + 44, f->migrating);
    put_share(p + 46, f->migrated);
    for (size_t i = 0; i < CLUSTER_DIGESTS; i++)
        put32(p + FIGURES_DIGESTS_AT + 4 * i, f->digests[i]);
    put16(p + FIGURES_NEEDS_AT, f->min_replicas);
    put16(p + FIGURES_NEEDS_AT + 2, f->witnesses_n);
    uint32_t ports = (uint32_t)f->gateway_port << 16 | f->gateway_tls_port;
    put32(p + FIGURES_GATEWAY_AT, ports ? ports : UINT32_MAX);
    for (size_t i = 0; i < f->witnesses_n; i++)
        put64(p + FIGURES_WITNESSES_AT + 8 * i, f->witnesses[i]);
    if (discovery_size(&f->discovery))
        put_discovery(p + FIGURES_WITNESSES_AT + 8 * (size_t)f->witnesses_n, &f->discovery);
}

/*   0 kind   1 flags   8 witness ID   16 first incarnation ID   24 second incarnation ID */
enum { WITNESS_SIZE = 32, WITNESS_NEEDS_SUCCESSOR = 1, WITNESS_STRONG = 2, WITNESS_SERVES = 4 };

static bool get_witness(struct bytes data, struct wire_ext *x)
{
    if (data.n < WITNESS_SIZE || (uint8_t)data.p[0] > WITNESS_SAYS)
        return false;
    struct witness_line l = { (enum witness_kind)data.p[0], get64(data.p + 8), get64(data.p + 16), get64(data.p + 24) };
    x->witness.line = l;
    x->witness.needs_successor = data.p[1] & WITNESS_NEEDS_SUCCESSOR;
    x->witness.strong = data.p[1] & WITNESS_STRONG;
    x->witness.serves = data.p[1] & WITNESS_SERVES;
    return l.witness && (l.kind == WITNESS_HERE || (l.first && l.second && l.first != l.second));
}

static void put_witness(char *p, const struct wire_ext *x)
{
    p[0] = (char)x->witness.line.kind;
    p[1] = (char)(x->witness.needs_successor * WITNESS_NEEDS_SUCCESSOR | x->witness.strong * WITNESS_STRONG |
                  x->witness.serves * WITNESS_SERVES);
    put64(p + 8, x->witness.line.witness);
    put64(p + 16, x->witness.line.first);
    put64(p + 24, x->witness.line.second);
}

/* Reads the data of one extension. False: we cannot hold what it says. */
static bool read_extension(struct bytes data, struct wire_ext *x)
{
    switch (x->type) {
    case WIRE_EXT_HOSTNAME:
    case WIRE_EXT_NODENAME:
        x->text = bytes_of(data.p, strnlen(data.p, data.n));
        return x->text.n < CLUSTER_HOST && wire_text_ok(x->text);
    case WIRE_EXT_ZONE:
        x->text = bytes_of(data.p, strnlen(data.p, data.n));
        return x->text.n < CLUSTER_HOST;
    case WIRE_EXT_FORGOTTEN:
        if (data.n < CLUSTER_NAME + 8 || !wire_name_ok(data.p))
            return false;
        x->name = data.p;
        x->ttl_s = get64(data.p + CLUSTER_NAME);
        return true;
    case WIRE_EXT_SHARD:
        x->text = bytes_of(data.p, CLUSTER_NAME);
        return data.n >= CLUSTER_NAME && wire_name_ok(data.p);
    case WIRE_EXT_FIGURES:
        return get_figures(data, &x->figures);
    case WIRE_EXT_WITNESS:
        return get_witness(data, x);
    default:
        x->text = data;
        return true;
    }
}

/* A negative `type` stands for any. */
static bool next_extension(struct bytes ext, int type, size_t *at, struct wire_ext *x)
{
    static const struct wire_ext empty;
    while (ext.n - *at >= 8) {
        const char *p = ext.p + *at;
        uint32_t size = get32(p);
        if (size < 8 || size > ext.n - *at)
            return false;
        *at += size;
        if (type >= 0 && get16(p + 4) != type)
            continue;
        *x = empty;
        x->type = get16(p + 4);
        if (read_extension(bytes_of(p + 8, size - 8), x))
            return true;
    }
    return false;
}

bool wire_ext_next(struct bytes ext, size_t *at, struct wire_ext *x)
{
    return next_extension(ext, -1, at, x);
}

bool wire_ext_find(struct bytes ext, uint16_t type, size_t *at, struct wire_ext *x)
{
    return next_extension(ext, type, at, x);
}

static size_t extension_size(const struct wire_ext *x)
{
    switch (x->type) {
    case WIRE_EXT_HOSTNAME:
    case WIRE_EXT_NODENAME:
    case WIRE_EXT_ZONE:
        return (x->text.n + 1 + 7) & ~(size_t)7;
    case WIRE_EXT_FORGOTTEN:
        return CLUSTER_NAME + 8;
    case WIRE_EXT_FIGURES:
        return FIGURES_WITNESSES_AT + 8 * (size_t)x->figures.witnesses_n + discovery_size(&x->figures.discovery);
    case WIRE_EXT_WITNESS:
        return WITNESS_SIZE;
    default:
        return x->text.n;
    }
}

size_t wire_ext_put(char *p, const struct wire_ext *x)
{
    size_t size = 8 + extension_size(x);
    ASSERT(size % 8 == 0);
    if (!p)
        return size;
    memset(p, 0, size);
    put32(p, (uint32_t)size);
    put16(p + 4, x->type);
    if (x->type == WIRE_EXT_FORGOTTEN) {
        memcpy(p + 8, x->name, CLUSTER_NAME);
        put64(p + 48, x->ttl_s);
    } else if (x->type == WIRE_EXT_FIGURES) {
        put_figures(p + 8, &x->figures);
    } else if (x->type == WIRE_EXT_WITNESS) {
        put_witness(p + 8, x);
    } else if (x->text.n) {
        memcpy(p + 8, x->text.p, x->text.n);
    }
    return size;
}

/* ---- encoding ---- */

static size_t body_size(const struct frame *f)
{
    switch (f->type) {
    case WIRE_FAIL:
        return CLUSTER_NAME;
    case WIRE_PUBLISH:
    case WIRE_PUBLISHSHARD:
        return 8 + f->publish.channel.n + f->publish.message.n;
    case WIRE_UPDATE:
        return 8 + CLUSTER_NAME + WIRE_SLOTS;
    case WIRE_MODULE:
        return 13 + f->module.payload.n;
    default:
        return is_gossip(f->type) ? f->gossip.n + f->ext.n : 0;
    }
}

size_t wire_size(const struct frame *f)
{
    return (f->is_short ? WIRE_SHORT_HEADER : WIRE_HEADER) + body_size(f);
}

static void put_bytes(char *p, struct bytes b)
{
    if (b.n)
        memcpy(p, b.p, b.n);
}

static void encode_body(const struct frame *f, char *p)
{
    switch (f->type) {
    case WIRE_FAIL:
        memcpy(p, f->fail.name, CLUSTER_NAME);
        break;
    case WIRE_PUBLISH:
    case WIRE_PUBLISHSHARD:
        put32(p, (uint32_t)f->publish.channel.n);
        put32(p + 4, (uint32_t)f->publish.message.n);
        put_bytes(p + 8, f->publish.channel);
        put_bytes(p + 8 + f->publish.channel.n, f->publish.message);
        break;
    case WIRE_UPDATE:
        put64(p, f->update.epoch);
        memcpy(p + 8, f->update.name, CLUSTER_NAME);
        memcpy(p + 8 + CLUSTER_NAME, f->update.slots, WIRE_SLOTS);
        break;
    case WIRE_MODULE:
        memcpy(p, &f->module.id, 8);
        put32(p + 8, (uint32_t)f->module.payload.n);
        p[12] = (char)f->module.type;
        put_bytes(p + 13, f->module.payload);
        break;
    default:
        if (is_gossip(f->type)) {
            put_bytes(p, f->gossip);
            put_bytes(p + f->gossip.n, f->ext);
        }
    }
}

void wire_encode(const struct frame *f, char *p)
{
    memset(p, 0, WIRE_SHORT_HEADER);
    memcpy(p, "RCmb", 4);
    put32(p + AT_LENGTH, (uint32_t)wire_size(f));
    put16(p + AT_VERSION, 1);
    if (f->is_short) {
        put16(p + AT_TYPE, (uint16_t)(f->type | SHORT_TYPE));
        encode_body(f, p + WIRE_SHORT_HEADER);
        return;
    }
    memset(p + AT_MASTER, 0, WIRE_HEADER - AT_MASTER);
    put16(p + AT_PORT, f->port);
    put16(p + AT_TYPE, f->type);
    put16(p + AT_COUNT, f->count);
    put64(p + AT_CURRENT_EPOCH, f->current_epoch);
    put64(p + AT_CONFIG_EPOCH, f->config_epoch);
    put64(p + AT_OFFSET, f->offset);
    put64(p + AT_SECRET, f->secret);
    put64(p + AT_ECHO, f->echo);
    put64(p + AT_LINEAGE, f->lineage);
    put32(p + AT_QUIET, f->quiet);
    p[AT_PROTECTION] = (char)(f->protection | f->defaults << 4);
    p[AT_OWNERSHIP] = (char)f->ownership;
    memcpy(p + AT_SENDER, f->sender, CLUSTER_NAME);
    memcpy(p + AT_SLOTS, f->slots, WIRE_SLOTS);
    if (f->master)
        memcpy(p + AT_MASTER, f->master, CLUSTER_NAME);
    memcpy(p + AT_IP, f->ip, strnlen(f->ip, CLUSTER_IP - 1));
    put16(p + AT_EXTENSIONS, f->extensions);
    put16(p + AT_OTHER_PORT, f->other_port);
    put16(p + AT_BUS_PORT, f->bus_port);
    put16(p + AT_FLAGS, f->flags);
    p[AT_STATE] = (char)f->state;
    memcpy(p + AT_MFLAGS, f->mflags, 3);
    encode_body(f, p + WIRE_HEADER);
}

const char *wire_type_name(unsigned type)
{
    static const char *const names[WIRE_TYPES] = {
        "ping",     "pong",   "meet",    "fail",   "publish",      "auth-req",
        "auth-ack", "update", "mfstart", "module", "publishshard",
    };
    ASSERT(type < WIRE_TYPES);
    return names[type];
}
