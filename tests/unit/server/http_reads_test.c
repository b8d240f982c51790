/* GET /r accepts only read-only commands, with arguments that keep them fast. */
#include "server/http/http_reads.h"

#include <criterion/criterion.h>

#include "common/arena.h"
#include "common/text.h"

static void setup(void)
{
    command_table_init();
}

TestSuite(http_reads, .init = setup, .fini = command_table_done, .timeout = 10);

static bool may_run(const char *line)
{
    struct arena arena;
    struct bytes *argv;
    size_t argc;
    arena_init(&arena);
    cr_assert(text_split(bytes_of_str(line), &arena, &argv, &argc));
    bool may = !http_reads_refusal(command_resolve(argv, (int)argc), (int)argc, argv);
    arena_done(&arena);
    return may;
}

Test(http_reads, arguments_are_limited)
{
    static const struct {
        const char *line;
        bool may;
    } cases[] = {
        { "INFO replication", true },
        { "info server Clients memory", true },
        { "INFO", false },
        { "INFO everything", false },
        { "INFO server ALL", false },
        { "INFO a b c d", false },
        { "REPLICATION LAG", true },
        { "ROLE", true },
        { "CLUSTER SHARDS", true },
        { "CLUSTER", false },
        { "CLUSTER nosuch", false },
        { "CLUSTER RESET", false },
        { "CLUSTER SLOT-STATS SLOTSRANGE 0 99", true },
        { "CLUSTER SLOT-STATS SLOTSRANGE 0 100", false },
        { "CLUSTER SLOT-STATS SLOTSRANGE -9223372036854775808 9223372036854775807", false },
        { "CLUSTER SLOT-STATS SLOTSRANGE 1 -1", false },
        { "CLUSTER SLOT-STATS SLOTSRANGE 1 -9223372036854775808", false },
        { "CLUSTER SLOT-STATS ORDERBY key-count", false },
        { "SLOWLOG GET", true },
        { "SLOWLOG GET 100", true },
        { "SLOWLOG GET 101", false },
        { "SLOWLOG GET -1", false },
        { "SLOWLOG RESET", false },
        { "CLIENT LIST", false },
        { "CLIENT LIST ID 1 2", true },
        { "CLIENT LIST TYPE normal", false },
        { "CLIENT KILL ID 1", false },
        { "HISTORY GET loop_busy memory_used FROM -10m", true },
        { "HISTORY GET loop_busy FROM 1 TO 2 POINTS 1500 MAX", true },
        { "HISTORY GET loop_busy errors POINTS 1500", false },
        { "HISTORY GET loop_busy POINTS", false },
        { "HISTORY GET loop_busy POINTS -1", false },
        { "HISTORY GET loop_busy POINTS 9223372036854775807", false },
        { "HISTORY GET *", false },
        { "HISTORY EVENTS", true },
        { "HISTORY EVENTS COUNT 100", true },
        { "HISTORY EVENTS COUNT 101", false },
        { "COMMAND DOCS get", true },
        { "COMMAND DOCS", false },
        { "ACL WHOAMI", true },
        { "ACL LIST", false },
        { "CONFIG GET *", false },
        { "GET a", false },
        { "nosuch", false },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_expect_eq(may_run(cases[i].line), cases[i].may, "%s", cases[i].line);
}

Test(http_reads, a_renamed_command_has_to_be_known_by_its_new_name)
{
    cr_assert_eq(command_rename(BYTES("role"), BYTES("secret")), 0);
    cr_assert_eq(command_rename(BYTES("set"), BYTES("role")), 0);
    cr_expect(!may_run("ROLE"));
    cr_expect(may_run("secret"));
}

/* A row that changes data or the server must never get into the list. */
Test(http_reads, nothing_in_the_list_writes)
{
    for (int i = 0; i < command_ids(); i++) {
        const struct command_entry *cmd = command_by_id(i);
        const struct bytes argv[] = { BYTES("a"), BYTES("b"), BYTES("c") };
        if (cmd->row->flags & (CMD_WRITE | CMD_MAY_REPLICATE | CMD_BLOCKING | CMD_SCRIPT))
            cr_expect(http_reads_refusal(cmd, 3, argv), "%s", cmd->full_name);
    }
}
