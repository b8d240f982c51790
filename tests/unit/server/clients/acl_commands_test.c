#include "server/clients/acl_commands.h"

#include <criterion/criterion.h>

#include "common/arena.h"
#include "common/text.h"

static struct acl_commands list;
static struct arena arena;

static void setup(void)
{
    arena_init(&arena);
    command_table_init();
    acl_commands_init(&list);
}

static void teardown(void)
{
    acl_commands_done(&list);
    command_table_done();
    arena_done(&arena);
}

TestSuite(acl_commands, .init = setup, .fini = teardown, .timeout = 60);

/* Returns the first error, or "". */
static const char *add(const char *rules)
{
    struct bytes *words;
    size_t n;
    cr_assert(text_split(bytes_of_str(rules), &arena, &words, &n));
    for (size_t i = 0; i < n; i++) {
        const char *error = acl_commands_add(&list, words[i].p[0] == '+', bytes_of(words[i].p + 1, words[i].n - 1));
        if (error)
            return error;
    }
    return "";
}

/* Asks twice, so that both the rules and the cache answer. */
static bool allows(const char *request)
{
    struct bytes *argv;
    size_t argc;
    cr_assert(text_split(bytes_of_str(request), &arena, &argv, &argc));
    const struct command_entry *cmd = command_resolve(argv, (int)argc);
    bool first = acl_commands_allow(&list, cmd, (int)argc, argv);
    cr_assert_eq(acl_commands_allow(&list, cmd, (int)argc, argv), first, "%s", request);
    return first;
}

static void expect_text(const char *expected)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    acl_commands_text(&list, &b);
    cr_expect_str_eq(buf_cstr(&b), expected);
    buf_done(&b);
}

Test(acl_commands, the_last_matching_rule_decides_and_a_change_empties_the_cache)
{
    static const struct {
        const char *rules, *allowed, *denied, *text;
    } steps[] = {
        { "", "auth x", "get k", "-@all" },
        { "+@READ", "get k", "set k v", "-@all +@read" },
        { "-GET", "strlen k", "get k", "-@all +@read -get" },
        { "+@read", "get k", "set k v", "-@all -get +@read" },
        { "+@all -config +config|get", "config get x", "config set x y", "+@all -config +config|get" },
        { "-config", "get k", "config get x", "+@all -config" },
        { "-@all +echo|Hi", "echo hI", "echo ho", "-@all +echo|hi" },
        { "+echo|ho", "echo ho", "echo h", "-@all +echo|hi +echo|ho" },
        { "-@connection +echo|hu", "echo hu", "echo hi", "-@all +echo|hi +echo|ho -@connection +echo|hu" },
        { "+echo +BF.ADD", "echo x", "get k", "-@all -@connection +echo +bf.add" },
    };
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        cr_assert_str_eq(add(steps[i].rules), "");
        cr_expect_not(allows(steps[i].denied), "step %zu", i);
        cr_expect(allows(steps[i].allowed), "step %zu", i);
        cr_expect_not(allows(steps[i].denied), "step %zu", i);
        expect_text(steps[i].text);
    }
}

Test(acl_commands, an_invalid_rule_changes_nothing)
{
    static const char unknown[] = "Unknown command or category name in ACL";
    static const char *const cases[][2] = {
        { "+", unknown },
        { "+@", unknown },
        { "+@read|x", unknown },
        { "+nothing|x", unknown },
        { "-echo|x", unknown },
        { "+config|nothing", unknown },
        { "+echo|", "Syntax error" },
        { "'+echo|a b'", "Syntax error" },
        { "+config|get|x", "Allowing first-arg of a subcommand is not supported" },
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        cr_expect_str_eq(add(cases[i][0]), cases[i][1], "%s", cases[i][0]);
    expect_text("-@all");
}

Test(acl_commands, only_a_list_without_denials_allows_everything)
{
    cr_expect_not(acl_commands_are_all(&list));
    add("+@all +get -bf.add");
    cr_expect(acl_commands_are_all(&list));
    add("-get");
    cr_expect_not(acl_commands_are_all(&list));
}

Test(acl_commands, only_all_commands_cancels_a_denial_for_privileged_uses)
{
    struct acl_commands copy;
    add("+@all -get +get");
    expect_text("+@all +get");
    cr_expect_not(acl_commands_are_all(&list));
    acl_commands_copy(&copy, &list);
    cr_expect_not(acl_commands_are_all(&copy));
    acl_commands_done(&copy);
    add("+@all");
    acl_commands_copy(&copy, &list);
    cr_expect(acl_commands_are_all(&copy));
    acl_commands_done(&copy);
}

Test(acl_commands, a_copy_outlives_its_original)
{
    struct acl_commands copy;
    add("+@hash +echo|hi -bf.add");
    acl_commands_copy(&copy, &list);
    acl_commands_done(&list);
    list = copy;
    expect_text("-@all +@hash +echo|hi -bf.add");
    cr_expect(allows("echo hi"));
    cr_expect(allows("hget k f"));
    cr_expect_not(allows("echo ho"));
}
