/* See rules.h. */
#include "tests/sim/rules.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

#include "common/assert.h"
#include "tests/sim/sections.h"
#include "tests/sim/world.h"

enum { RULES_MAX = 64 };

struct rule {
    char text[SECTION_LINE_MAX];
    uint64_t runs;
    bool is_reached; /* in the current run */
};

static struct rule *rules;
static size_t rules_n;

static void add_rule(const char *line)
{
    ASSERT(rules_n < RULES_MAX);
    (void)snprintf(rules[rules_n++].text, SECTION_LINE_MAX, "%s", line);
}

bool rules_load(const char *path, const char *options)
{
    rules = mmap(NULL, RULES_MAX * sizeof(*rules), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (rules == MAP_FAILED) {
        perror("ouro-sim");
        return false;
    }
    return section_read(path, options, add_rule);
}

void rules_begin_run(void)
{
    for (size_t i = 0; i < rules_n; i++)
        rules[i].is_reached = false;
}

void rules_note(const char *line)
{
    for (size_t i = 0; i < rules_n; i++) {
        if (rules[i].is_reached || !strstr(line, rules[i].text))
            continue;
        rules[i].is_reached = true;
        rules[i].runs++;
    }
}

void rules_reach(struct world *w, const char *line)
{
    world_trace(w, -1, "RULE: %s", line);
    rules_note(line);
}

bool rules_report(void)
{
    bool reached_all = true;
    for (size_t i = 0; i < rules_n; i++) {
        if (rules[i].runs)
            printf("reached in %" PRIu64 " runs: %s\n", rules[i].runs, rules[i].text);
        else
            printf("FAILED: no run has reached this rule: %s\n", rules[i].text);
        reached_all &= rules[i].runs > 0;
    }
    return reached_all;
}
