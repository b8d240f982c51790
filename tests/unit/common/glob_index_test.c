/* Prepared patterns and the index must agree with glob_match on random patterns and texts. */
#include "common/glob_index.h"

#include <criterion/criterion.h>

#include "common/memory/alloc.h"
#include "common/glob.h"
#include "common/prng.h"

enum { PATTERNS = 200, LENGTH_MAX = 6 };

struct pattern {
    char bytes[LENGTH_MAX];
    struct bytes text;
    struct glob_entry *entry;
    int visits;
};

static struct bytes random_text(struct prng *r, char *to, const char *alphabet)
{
    size_t n = prng_below(r, LENGTH_MAX + 1);
    for (size_t i = 0; i < n; i++)
        to[i] = alphabet[prng_below(r, strlen(alphabet))];
    return bytes_of(to, n);
}

static bool count_visit(void *ctx, void *item)
{
    (void)ctx;
    ((struct pattern *)item)->visits++;
    return false;
}

Test(glob_index, finds_exactly_the_matching_patterns)
{
    static struct pattern all[PATTERNS];
    struct prng r;
    prng_init(&r, 1);
    size_t used = mem_used();
    struct glob_index *x = glob_index_new();
    int matches = 0;
    for (int round = 0; round < 5000; round++) {
        struct pattern *p = &all[prng_below(&r, PATTERNS)];
        if (p->entry)
            glob_index_remove(x, p->entry);
        p->text = random_text(&r, p->bytes, "aaabbb***?[]\\-^");
        p->entry = glob_index_add(x, p->text, p);
        cr_assert(bytes_eq(((struct pattern *)glob_index_find(x, p->text))->text, p->text));

        char bytes[LENGTH_MAX];
        struct bytes text = random_text(&r, bytes, "aaaabbbb]\\*-");
        cr_assert_not(glob_index_search(x, text, count_visit, NULL));
        for (p = all; p < all + PATTERNS; p++) {
            if (p->visits != (p->entry && glob_match(p->text, text)))
                cr_assert_fail("'%.*s' on '%.*s'", (int)p->text.n, p->text.p, (int)text.n, text.p);
            matches += p->visits;
            p->visits = 0;
        }
    }
    cr_expect_gt(matches, 5000);
    cr_expect_null(glob_index_find(x, BYTES("absent*")));
    glob_index_free(x);
    cr_expect_eq(mem_used(), used);
}
