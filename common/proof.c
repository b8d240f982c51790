/* The proof of the cluster secret (see proof.h), with HMAC-SHA-256. */
#include "common/proof.h"

#include <string.h>

#include "common/text.h"

static const char *const kind_names[] = { "bus", "node", "relay", "operator" };
enum { KINDS = sizeof(kind_names) / sizeof(*kind_names), TAG_DIGITS = 2 * SHA256_BYTES };

/* ---- tags ---- */

/* The NUL separates the fields, so no two lists of fields give the same input. */
static void mix_text(struct hmac *mac, const char *text)
{
    hmac_add(mac, bytes_of(text, strlen(text) + 1));
}

/* The dialer's tag has no grant. The two directions differ, so a tag cannot be reflected. */
static void make_tag(const unsigned char key[static SHA256_BYTES], const struct proof_claim *claim,
                     const struct proof_nonces *nonces, const struct proof_grant *grant,
                     unsigned char ret_tag[static SHA256_BYTES])
{
    struct hmac mac;
    hmac_begin(&mac, key);
    mix_text(&mac, grant ? "ouro accept 1" : "ouro dial 1");
    mix_text(&mac, kind_names[claim->kind]);
    mix_text(&mac, claim->from);
    mix_text(&mac, claim->to);
    mix_text(&mac, claim->address);
    mix_text(&mac, claim->renews);
    hmac_add(&mac, bytes_of(nonces->dialer, PROOF_NONCE_BYTES));
    hmac_add(&mac, bytes_of(nonces->acceptor, PROOF_NONCE_BYTES));
    if (grant) {
        mix_text(&mac, grant->id);
        mix_text(&mac, grant->number);
    }
    hmac_end(&mac, ret_tag);
}

static void append_hex(struct buf *out, const unsigned char bytes[static SHA256_BYTES])
{
    char hex[TAG_DIGITS];
    text_hex(hex, bytes, SHA256_BYTES);
    (void)buf_append(out, bytes_of(hex, sizeof(hex)));
}

static void append_tags(struct buf *out, const struct secret_set *secrets, const struct proof_claim *claim,
                        const struct proof_nonces *nonces, const struct proof_grant *grant)
{
    for (int i = 0; i < secrets->n; i++) {
        unsigned char tag[SHA256_BYTES];
        make_tag(secrets->keys[i], claim, nonces, grant, tag);
        append_hex(out, tag);
    }
}

static bool read_tags(struct bytes hex, struct proof_offer *offer)
{
    if (hex.n == 0 || hex.n % TAG_DIGITS || hex.n > (size_t)SECRETS_MAX * TAG_DIGITS)
        return false;
    offer->tags_n = (int)(hex.n / TAG_DIGITS);
    return text_unhex(offer->tags, hex.n / 2, hex);
}

static bool find_common(const struct proof_offer *offer, const struct proof_grant *grant,
                        const struct secret_set *secrets, struct secret_set *ret_common)
{
    *ret_common = (struct secret_set){ 0 };
    for (int i = 0; i < secrets->n; i++) {
        unsigned char tag[SHA256_BYTES];
        make_tag(secrets->keys[i], &offer->claim, &offer->nonces, grant, tag);
        int matches = 0;
        for (int k = 0; k < offer->tags_n; k++)
            matches |= sha256_equal(tag, offer->tags[k]);
        if (matches)
            memcpy(ret_common->keys[ret_common->n++], secrets->keys[i], SHA256_BYTES);
    }
    return ret_common->n > 0;
}

static void derive(const unsigned char key[static SHA256_BYTES], struct bytes input,
                   unsigned char ret[static SHA256_BYTES])
{
    struct hmac mac;
    hmac_begin(&mac, key);
    hmac_add(&mac, input);
    hmac_end(&mac, ret);
}

void proof_derive_nonce(const unsigned char seed[static SHA256_BYTES], uint64_t number,
                        unsigned char ret_nonce[static PROOF_NONCE_BYTES])
{
    derive(seed, bytes_of(&number, sizeof(number)), ret_nonce);
}

void proof_write_fingerprints(const struct secret_set *secrets, struct buf *out)
{
    for (int i = 0; i < secrets->n; i++) {
        unsigned char digest[SHA256_BYTES];
        derive(secrets->keys[i], BYTES("ouro fingerprint 1"), digest);
        (void)buf_printf(out, "%s%02x%02x", i ? "," : "", digest[0], digest[1]);
    }
}

/* ---- lines and words ---- */

enum proof_line_status proof_line_feed(struct proof_line *line, struct bytes *in, struct bytes *ret_line)
{
    if (in->n == 0)
        return PROOF_LINE_MORE;
    const char *end = memchr(in->p, '\n', in->n);
    size_t n = end ? (size_t)(end - in->p) + 1 : in->n;
    if (n > PROOF_LINE_MAX - line->n)
        return PROOF_LINE_TOO_LONG;
    memcpy(line->text + line->n, in->p, n);
    line->n += n;
    *in = bytes_of(in->p + n, in->n - n);
    if (!end)
        return PROOF_LINE_MORE;
    n = line->n - 1;
    *ret_line = bytes_of(line->text, n - (n && line->text[n - 1] == '\r'));
    line->n = 0;
    return PROOF_LINE_WHOLE;
}

int proof_split(struct bytes line, struct bytes ret_words[static PROOF_WORDS_MAX])
{
    int n = 0;
    for (struct bytes word; secret_next_word(&line, &word); ret_words[n++] = word)
        if (n == PROOF_WORDS_MAX)
            return 0;
    return n;
}

static bool is_printable(char c)
{
    return c >= ' ' && c <= '~';
}

static bool read_field(struct bytes word, char ret_field[static PROOF_FIELD_MAX])
{
    if (word.n == 0 || word.n >= PROOF_FIELD_MAX)
        return false;
    for (size_t i = 0; i < word.n; i++)
        if (!is_printable(word.p[i]) || word.p[i] == ' ')
            return false;
    memcpy(ret_field, word.p, word.n);
    ret_field[word.n] = '\0';
    return true;
}

/* ---- the dialer ---- */

void proof_dialer_begin(struct buf *out)
{
    (void)buf_append_str(out, PROOF_FIRST_REQUEST);
}

static enum proof_status refuse(struct proof_dialer *d, enum proof_status status, struct bytes why)
{
    size_t n = why.n < sizeof(d->refusal) ? why.n : sizeof(d->refusal) - 1;
    for (size_t i = 0; i < n; i++)
        d->refusal[i] = (char)(is_printable(why.p[i]) ? why.p[i] : '?');
    d->refusal[n] = '\0';
    return status;
}

static bool answer_challenge(struct proof_dialer *d, struct bytes nonce, struct buf *out)
{
    if (!text_unhex(d->nonces.acceptor, PROOF_NONCE_BYTES, nonce))
        return false;
    const struct proof_claim *c = &d->claim;
    (void)buf_printf(out, "AUTH CLUSTER-SECRET PROVE %s %s %s %s %s ", kind_names[c->kind], c->from, c->to, c->address,
                     c->renews);
    append_hex(out, d->nonces.dialer);
    (void)buf_append_char(out, ' ');
    append_tags(out, &d->secrets, c, &d->nonces, NULL);
    (void)buf_append_str(out, "\r\n");
    d->challenged = true;
    return true;
}

static bool check_grant(struct proof_dialer *d, struct bytes text)
{
    struct bytes words[PROOF_WORDS_MAX];
    struct proof_offer answer = { .claim = d->claim, .nonces = d->nonces };
    return proof_split(text, words) == 3 && read_field(words[0], d->grant.id) &&
           read_field(words[1], d->grant.number) && read_tags(words[2], &answer) &&
           find_common(&answer, &d->grant, &d->secrets, &d->common);
}

enum proof_status proof_dialer_read(struct proof_dialer *d, struct bytes *in, struct buf *out)
{
    for (;;) {
        struct bytes line = BYTES("");
        enum proof_line_status status = proof_line_feed(&d->line, in, &line);
        if (status == PROOF_LINE_MORE)
            return PROOF_MORE;
        if (status == PROOF_LINE_TOO_LONG || line.n == 0 || (line.p[0] != '+' && line.p[0] != '-'))
            return refuse(d, PROOF_INVALID, BYTES("its reply is malformed"));
        struct bytes text = bytes_of(line.p + 1, line.n - 1);
        if (line.p[0] == '-')
            return refuse(d, PROOF_REFUSED, text);
        if (d->challenged)
            return check_grant(d, text) ? PROOF_PROVEN : refuse(d, PROOF_INVALID, BYTES("its own proof is wrong"));
        if (!answer_challenge(d, text, out))
            return refuse(d, PROOF_INVALID, BYTES("its challenge is malformed"));
    }
}

/* ---- the acceptor ---- */

bool proof_is_meant(int argc, const struct bytes *argv)
{
    return argc > 3 && bytes_is(argv[0], "auth") && bytes_is(argv[1], "cluster-secret");
}

static bool read_kind(struct bytes word, enum proof_kind *ret_kind)
{
    for (int i = 0; i < KINDS; i++) {
        if (bytes_is(word, kind_names[i])) {
            *ret_kind = (enum proof_kind)i;
            return true;
        }
    }
    return false;
}

enum proof_request proof_parse(int argc, const struct bytes *argv, struct proof_offer *ret_offer)
{
    if (!proof_is_meant(argc, argv))
        return PROOF_NO_REQUEST;
    if (argc == 4 && bytes_is(argv[2], "challenge") && bytes_is(argv[3], "1"))
        return PROOF_ASKS_CHALLENGE;
    struct proof_claim *c = &ret_offer->claim;
    bool is_offer = argc == PROOF_WORDS_MAX && bytes_is(argv[2], "prove") && read_kind(argv[3], &c->kind) &&
                    read_field(argv[4], c->from) && read_field(argv[5], c->to) && read_field(argv[6], c->address) &&
                    read_field(argv[7], c->renews) &&
                    text_unhex(ret_offer->nonces.dialer, PROOF_NONCE_BYTES, argv[8]) && read_tags(argv[9], ret_offer);
    return is_offer ? PROOF_OFFERED : PROOF_NO_REQUEST;
}

bool proof_verify(const struct proof_offer *offer, const struct secret_set *secrets, struct secret_set *ret_common)
{
    return find_common(offer, NULL, secrets, ret_common);
}

void proof_write_challenge(const unsigned char nonce[static PROOF_NONCE_BYTES], struct buf *out)
{
    append_hex(out, nonce);
}

void proof_write_grant(const struct proof_offer *offer, const struct secret_set *common,
                       const struct proof_grant *grant, struct buf *out)
{
    (void)buf_printf(out, "%s %s ", grant->id, grant->number);
    append_tags(out, common, &offer->claim, &offer->nonces, grant);
}
