/* See options.h. */
#include "tools/repair/options.h"

#include <stdio.h>

enum cli_result repair_options(int argc, char **argv, bool aof, const char *usage, struct repair_options *ret)
{
    *ret = (struct repair_options){ 0 };
    uint64_t until = 0;
    const struct cli_option table[] = {
        { "truncate-to-timestamp", 0, CLI_U64, &until, 1, 1e18 }, /* It is first so that ouro-check-rdb can skip it. */
        { "fix", 0, CLI_FLAG, &ret->fix },
        { "yes", 0, CLI_FLAG, &ret->yes },
        { "json", 0, CLI_FLAG, &ret->json },
        { "skip-unsupported", 0, CLI_FLAG, &ret->skip_unsupported },
        { 0 },
    };
    struct cli cli = { aof ? "ouro-check-aof" : "ouro-check-rdb", aof ? table : table + 1, NULL, &ret->path, 1 };
    enum cli_result result = cli_parse(&cli, argc, argv);
    ret->until = (int64_t)until;
    if (result == CLI_HELP)
        fputs(usage, stdout);
    return result == CLI_RUN && !ret->path ? cli_error(&cli, "no file was given") : result;
}
