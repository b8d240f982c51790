/* Lists of cluster secrets, and the exchange that proves one. */
#include "common/proof.h"

#include <criterion/criterion.h>
#include <stdio.h>

#define A "aaaaaaaaaaaaaaaa"
#define B "bbbbbbbbbbbbbbbb"
#define C "cccccccccccccccc"

static struct secret_set set_of(const char *words)
{
    struct secret_set set = { 0 };
    cr_assert_null(secret_set_add_words(&set, bytes_of_str(words)));
    return set;
}

struct exchange {
    struct proof_dialer dialer;
    struct proof_offer offer;
};

static enum proof_status reply(struct exchange *x, struct buf *text, struct buf *ret_request)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&line, "+%s\r\n", buf_cstr(text));
    enum proof_status status = PROOF_MORE;
    for (size_t i = 0; i < line.n; i++) {
        cr_assert_eq(status, PROOF_MORE);
        status = proof_dialer_read(&x->dialer, &(struct bytes){ line.p + i, 1 }, ret_request);
    }
    buf_done(&line);
    buf_done(text);
    return status;
}

/* Runs the exchange up to the acceptor's verdict. */
static void offer(struct exchange *x, const char *secrets)
{
    *x = (struct exchange){ .dialer = { set_of(secrets), { PROOF_NODE, "from", "to", "10.0.0.1:7000", "-" } } };
    memset(x->dialer.nonces.dialer, 1, PROOF_NONCE_BYTES);
    memset(x->offer.nonces.acceptor, 2, PROOF_NONCE_BYTES);
    struct buf request = BUF_INIT(BUF_UNLIMITED), text = BUF_INIT(BUF_UNLIMITED);
    struct bytes words[PROOF_WORDS_MAX];
    proof_dialer_begin(&request);
    cr_assert_eq(proof_parse(proof_split(buf_bytes(&request), words), words, &x->offer), PROOF_ASKS_CHALLENGE);
    buf_clear(&request);
    proof_write_challenge(x->offer.nonces.acceptor, &text);
    cr_assert_eq(reply(x, &text, &request), PROOF_MORE);
    cr_assert_eq(proof_parse(proof_split(buf_bytes(&request), words), words, &x->offer), PROOF_OFFERED);
    buf_done(&request);
}

static enum proof_status grant(struct exchange *x, const struct secret_set *with)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    proof_write_grant(&x->offer, with, &(struct proof_grant){ "to", "7" }, &text);
    return reply(x, &text, NULL);
}

Test(proof, two_ends_agree_on_the_secrets_that_both_have)
{
    struct exchange x;
    struct secret_set own = set_of(C " " B), common, expected = set_of(B);
    offer(&x, A " " B);
    cr_assert(proof_verify(&x.offer, &own, &common));
    cr_assert(secret_set_equal(&common, &expected));
    cr_assert_eq(grant(&x, &common), PROOF_PROVEN);
    cr_assert(secret_set_equal(&x.dialer.common, &expected));
    cr_assert_str_eq(x.dialer.grant.number, "7");
}

Test(proof, neither_end_accepts_another_secret)
{
    struct exchange x;
    struct secret_set own = set_of(B " none"), common;
    offer(&x, A " none");
    cr_assert_not(proof_verify(&x.offer, &own, &common));
    cr_assert_eq(grant(&x, &own), PROOF_INVALID);
}

Test(proof, the_tags_of_both_ends_cover_every_field)
{
    static const size_t fields[] = {
        offsetof(struct proof_offer, claim.kind),      offsetof(struct proof_offer, claim.from),
        offsetof(struct proof_offer, claim.to),        offsetof(struct proof_offer, claim.address),
        offsetof(struct proof_offer, claim.renews),    offsetof(struct proof_offer, nonces.dialer),
        offsetof(struct proof_offer, nonces.acceptor),
    };
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
        struct exchange x;
        struct secret_set own = set_of(A), common;
        offer(&x, A);
        ((unsigned char *)&x.offer)[fields[i]] ^= 1;
        cr_assert_not(proof_verify(&x.offer, &own, &common), "field %zu", i);
        cr_assert_eq(grant(&x, &own), PROOF_INVALID, "field %zu", i);
    }
}

Test(proof, an_error_leaves_the_rest_of_the_input_and_is_made_printable)
{
    struct proof_dialer d = { 0 };
    struct bytes in = BYTES("-ERR \033 no\r\nrest");
    cr_assert_eq(proof_dialer_read(&d, &in, NULL), PROOF_REFUSED);
    cr_assert_str_eq(d.refusal, "ERR ? no");
    cr_assert(bytes_is(in, "rest"));
}

Test(proof, files_read_alike_however_they_were_saved)
{
    static const char *const files[] = { A "\n" B "\n", A "\r\n" B, "\xef\xbb\xbf" A " \r\n\r\n\t" B "\r\n" A };
    struct secret_set expected = set_of(A " " B);
    for (size_t i = 0; i < sizeof(files) / sizeof(*files); i++) {
        struct secret_set set = { 0 };
        cr_assert_null(secret_set_add_file(&set, bytes_of_str(files[i])));
        cr_assert(secret_set_equal(&set, &expected), "file %zu", i);
    }
    cr_assert_not_null(secret_set_add_file(&expected, BYTES(" \r\n")));
    cr_assert_not_null(secret_set_add_file(&expected, BYTES("fifteen-bytes!!")));
}

Test(proof, the_longest_offer_fits_in_a_line)
{
    struct proof_dialer d = { .claim.kind = PROOF_OPERATOR };
    char secret[] = A;
    for (int i = 0; i <= SECRETS_MAX; i++) {
        secret[0] = (char)('0' + i);
        cr_assert_eq(secret_set_add(&d.secrets, bytes_of_str(secret)) == NULL, i < SECRETS_MAX);
    }
    char *texts[] = { d.claim.from, d.claim.to, d.claim.address, d.claim.renews };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        memset(texts[i], 'x', PROOF_FIELD_MAX - 1);
    struct buf request = BUF_INIT(BUF_UNLIMITED);
    cr_assert_eq(proof_dialer_read(&d, &BYTES("+" A A A A "\r\n"), &request), PROOF_MORE);
    cr_assert(request.n > 0 && request.n <= PROOF_LINE_MAX);
    buf_done(&request);
}
