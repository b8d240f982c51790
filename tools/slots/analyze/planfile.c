/* Plans on disk (see planfile.h). Text: a head line, "seed HOST PORT" lines, "move SLOT FROM TO",
 * later "done SLOT". */
#include "planfile.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>

#include "common/memory/alloc.h"

static const char head[] = "ouro-slots plan 1";

int planfile_write(FILE *f, const struct slot_map *map, const struct plan *plan, const char *seed_host, int seed_port)
{
    fprintf(f, "%s\nseed %s %d\n", head, seed_host, seed_port);
    for (int i = 0; i < map->masters_n && i < PLAN_SEEDS - 1; i++)
        if (map->masters[i].host[0])
            fprintf(f, "seed %s %d\n", map->masters[i].host, map->masters[i].port);
    for (int i = 0; i < plan->moves_n; i++) {
        const struct move *m = &plan->moves[i];
        fprintf(f, "move %d %s %s\n", m->slot, m->from < 0 ? "-" : map->masters[m->from].id, map->masters[m->to].id);
    }
    return fflush(f) == 0 && !ferror(f) ? 0 : -errno;
}

static bool read_line(struct planfile *p, const char *line)
{
    struct planned_move m = { .done = false };
    int slot;
    struct plan_seed seed;
    if (sscanf(line, "seed %255s %d", seed.host, &seed.port) == 2) {
        if (seed.port <= 0 || seed.port > 65535 || p->seeds_n == PLAN_SEEDS)
            return false;
        p->seeds[p->seeds_n++] = seed;
        return true;
    }
    if (sscanf(line, "move %d %40s %40s", &slot, m.from, m.to) == 3) {
        if (slot < 0 || slot >= SLOTS || p->moves_n == SLOTS)
            return false;
        m.slot = (uint16_t)slot;
        p->moves[p->moves_n++] = m;
        return true;
    }
    if (sscanf(line, "done %d", &slot) != 1)
        return false;
    for (int i = 0; i < p->moves_n; i++)
        if (p->moves[i].slot == slot)
            return p->moves[i].done = true;
    return false;
}

static bool has_another_newline(FILE *f)
{
    int c;
    while ((c = getc(f)) != EOF && c != '\n')
        ;
    return c != EOF;
}

/* `run` appends only these lines, so only they can be cut off. The rest of "done 12" would name another slot. */
static bool may_be_cut_off(const char *line)
{
    return strncmp(line, "done", strnlen(line, strlen("done"))) == 0;
}

static char *trim(char *line)
{
    static const char bom[] = "\xEF\xBB\xBF";
    for (size_t n = strlen(line); n && isspace((unsigned char)line[n - 1]); n--)
        line[n - 1] = '\0';
    line += strncmp(line, bom, strlen(bom)) == 0 ? strlen(bom) : 0;
    return line + strspn(line, " \t");
}

bool planfile_read(FILE *f, struct planfile *p, long *ret_line)
{
    char line[512];
    bool begun = false;
    *p = (struct planfile){ .moves = mem_alloc(SLOTS * sizeof(*p->moves)) };
    for (*ret_line = 1; fgets(line, sizeof(line), f); ++*ret_line) {
        size_t n = strlen(line);
        bool complete = n && line[n - 1] == '\n';
        p->is_utf16 = !p->size && (strncmp(line, "\xFF\xFE", 2) == 0 || strncmp(line, "\xFE\xFF", 2) == 0);
        /* A crash can leave a part of a line, or zeros, but only at the end. */
        if (!complete && (n == sizeof(line) - 1 || fseek(f, p->size, SEEK_SET) < 0 || has_another_newline(f)))
            return false;
        const char *text = trim(line);
        if (!complete && may_be_cut_off(text))
            break;
        p->size += (long)n;
        p->lacks_newline = !complete;
        if (text[0] && !(begun ? read_line(p, text) : strcmp(text, head) == 0))
            return false;
        begun |= text[0] != '\0';
    }
    return p->seeds_n && !ferror(f);
}

void planfile_done(struct planfile *p)
{
    mem_free(p->moves);
    p->moves = NULL;
}
