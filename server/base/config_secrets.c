/* See config_secrets.h. */
#include "server/base/config_secrets.h"

#include "common/text.h"

enum { ARGUMENTS_MAX = 64, TYPOS = 3 };

/* A word can also be a misspelled name, or a name with its value, as in "cluster-secret=VALUE". */
static bool names_secret(const struct config *config, struct bytes word)
{
    const struct config_row *named = config_find(config, word);
    if (named)
        return named->flags & CONFIG_SENSITIVE;
    for (int i = 0; i < config_count(config); i++) {
        const struct config_row *row = config_row_at(config, i);
        struct bytes name = bytes_of_str(row->name);
        struct bytes start = bytes_of(word.p, word.n < name.n ? word.n : name.n);
        if ((row->flags & CONFIG_SENSITIVE) &&
            (bytes_is(start, row->name) || text_distance(start, name, TYPOS) != TEXT_FAR))
            return true;
    }
    return false;
}

uint64_t config_secret_arguments(const struct config *config, int argc, const struct bytes *argv)
{
    uint64_t secret_values = 0;
    uint64_t other_than_names = 0;
    bool is_malformed = argc % 2 != 0;
    int n = argc < ARGUMENTS_MAX ? argc : ARGUMENTS_MAX;
    for (int i = 2; i < n; i++) {
        const struct config_row *row = config_find(config, argv[i]);
        bool is_name = i % 2 == 0;
        is_malformed |= is_name && !row;
        other_than_names |= row ? 0 : UINT64_C(1) << (unsigned)i;
        if (is_name && row && (row->flags & CONFIG_SENSITIVE) && i + 1 < n)
            secret_values |= UINT64_C(2) << (unsigned)i;
    }
    /* In a malformed command, such as a list of secrets without quotes, a secret can be in any place. */
    for (int i = 2; is_malformed && i < n; i++)
        if (names_secret(config, argv[i]))
            return secret_values | other_than_names;
    return secret_values;
}
