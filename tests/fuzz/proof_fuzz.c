/* Both ends of the proof of the cluster secret, and the secret file, on arbitrary bytes. No input has a valid tag, so
 * nothing may be proven. The dialer must reach the same result whether the bytes come at once or one at a time. */
#include <stdint.h>

#include "common/assert.h"
#include "common/proof.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static enum proof_status dial(const struct secret_set *secrets, struct bytes in, size_t piece, size_t *ret_sent)
{
    struct proof_dialer d = { *secrets, { PROOF_BUS, "from", "to", "address", PROOF_UNKNOWN } };
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    enum proof_status status = PROOF_MORE;
    for (size_t at = 0; at < in.n && status == PROOF_MORE; at += piece) {
        struct bytes part = bytes_of(in.p + at, in.n - at < piece ? in.n - at : piece);
        status = proof_dialer_read(&d, &part, &out);
        ASSERT(status != PROOF_MORE || part.n == 0);
    }
    ASSERT(status != PROOF_PROVEN && out.n <= PROOF_LINE_MAX && strlen(d.refusal) < sizeof(d.refusal));
    *ret_sent = out.n;
    buf_done(&out);
    return status;
}

static void accept_lines(const struct secret_set *secrets, struct bytes in)
{
    struct proof_line pending = { 0 };
    for (struct bytes line = BYTES(""); proof_line_feed(&pending, &in, &line) == PROOF_LINE_WHOLE;) {
        struct bytes words[PROOF_WORDS_MAX];
        struct proof_offer offer = { 0 };
        struct secret_set common;
        if (proof_parse(proof_split(line, words), words, &offer) != PROOF_OFFERED)
            continue;
        ASSERT(offer.tags_n > 0 && offer.tags_n <= SECRETS_MAX);
        ASSERT(bytes_eq(bytes_of_str(offer.claim.renews), words[7]));
        ASSERT(!proof_verify(&offer, secrets, &common));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes in = bytes_of(data, size);
    struct secret_set secrets = { 0 }, from_file = { 0 }, from_words = { 0 };
    (void)secret_set_add(&secrets, BYTES("a secret that no input knows"));
    size_t sent_at_once, sent_in_pieces;
    enum proof_status at_once = dial(&secrets, in, size + 1, &sent_at_once);
    ASSERT(dial(&secrets, in, 1, &sent_in_pieces) == at_once && sent_in_pieces == sent_at_once);
    accept_lines(&secrets, in);
    if (!secret_set_add_file(&from_file, in))
        ASSERT(from_file.n > 0 || from_file.none);
    (void)secret_set_add_words(&from_words, in);
    ASSERT(from_file.n <= SECRETS_MAX && from_words.n <= SECRETS_MAX);
    return 0;
}
