/* Fuzzes the accepting side of the TLS state machine.
 *
 * The first input byte selects how far a valid client gets first: nowhere, to its ClientHello, or through the
 * handshake. The input is then sent raw, overlaid on the client's next bytes, or as the client's application data. The
 * second byte selects how it is split. */
#define OPENSSL_SUPPRESS_DEPRECATED /* RAND_set_rand_method */
#include <openssl/rand.h>
#include <stdint.h>
#include <stdlib.h>

#include "common/assert.h"
#include "common/prng.h"
#include "common/tls/tls.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { HONEST_STEPS = 3, RAW = 0, LAID_OVER, SEALED, MANNERS };

/* OpenSSL's random numbers are the same for each input, so that a failure can be repeated. */
static struct prng numbers;

static int draw(unsigned char *to, int n)
{
    for (int i = 0; i < n; i++)
        to[i] = (unsigned char)prng_u64(&numbers);
    return 1;
}

static const RAND_METHOD seeded = { .bytes = draw, .pseudorand = draw };

static struct tls_side *make(enum tls_role role)
{
    const struct tls_rules rules = { .cert_file = CERTIFICATES "/server.crt", .key_file = CERTIFICATES "/server.key",
                                     .ca_file = CERTIFICATES "/ca.crt", .asks = TLS_ASK_OPTIONAL, .resumes = true,
                                     .resume_s = 300 };
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    struct tls_side *side = NULL;
    ASSERT(tls_side_new(&rules, role, &side, &why) == 0);
    return side;
}

struct server {
    struct tls *tls;
    bool up, over;
    struct buf out;
    size_t plain; /* bytes */
};

static void take(struct server *s)
{
    char to[700];
    enum tls_state state;
    do {
        size_t n;
        state = tls_take(s->tls, to, sizeof(to), &n, &s->out);
        ASSERT(n <= sizeof(to));
        s->plain += n;
    } while (state == TLS_UP);
    s->over = state != TLS_MORE;
    ASSERT((state == TLS_FAILED) == (tls_why(s->tls)[0] != '\0'));
}

static void hear(struct server *s, struct bytes in, size_t cut)
{
    while (in.n && !s->over) {
        size_t n = cut < in.n ? cut : in.n;
        tls_feed(s->tls, bytes_of(in.p, n));
        in = bytes_of(in.p + n, in.n - n);
        enum tls_state state = s->up ? TLS_UP : tls_shake(s->tls, &s->out);
        s->up = state == TLS_UP;
        s->over = state == TLS_FAILED || state == TLS_ENDED;
        if (s->up)
            take(s);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct tls_side *accepts, *dials;
    if (!accepts) {
        accepts = make(TLS_ACCEPTS);
        dials = make(TLS_DIALS);
        ASSERT(RAND_set_rand_method(&seeded) == 1);
    }
    prng_init(&numbers, 1);
    if (size < 3 || size > 40000)
        return 0;
    int steps = data[0] % HONEST_STEPS, manner = data[0] / HONEST_STEPS % MANNERS;
    size_t cut = data[1] ? data[1] * (size_t)data[1] : SIZE_MAX;
    struct bytes rest = bytes_of(data + 2, size - 2);
    struct tls *client = tls_new(dials, TLS_DIALS, false);
    struct server s = { .tls = tls_new(accepts, TLS_ACCEPTS, false), .out = BUF_INIT(BUF_UNLIMITED) };
    struct buf said = BUF_INIT(BUF_UNLIMITED);
    enum tls_state state = tls_shake(client, &said);
    for (int i = 0; i < steps; i++) {
        hear(&s, buf_bytes(&said), SIZE_MAX);
        buf_clear(&said);
        tls_feed(client, buf_bytes(&s.out));
        state = state == TLS_UP ? state : tls_shake(client, &said);
        ASSERT(state != TLS_FAILED && !s.over);
        buf_clear(&s.out);
    }
    if (manner == SEALED && state == TLS_UP) {
        const struct iovec v = { (void *)(uintptr_t)rest.p, rest.n };
        ASSERT(tls_seal(client, &v, 1, SIZE_MAX, &said) == rest.n);
        hear(&s, buf_bytes(&said), cut);
        ASSERT(s.up && s.plain == rest.n);
    } else if (manner == LAID_OVER && said.n) {
        for (size_t i = 0; i + 2 < rest.n; i += 3)
            ((uint8_t *)said.p)[(data[i + 2] * 256u + data[i + 3]) % said.n] ^= data[i + 4];
        hear(&s, buf_bytes(&said), cut);
    }
    hear(&s, rest, cut);
    tls_free(client);
    tls_free(s.tls);
    buf_done(&said);
    buf_done(&s.out);
    return 0;
}
