/* See arguments.h. */
#include "arguments.h"

#include <ctype.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "archive.h"
#include "common/clock.h"
#include "common/local_time.h"
#include "common/num.h"
#include "tools/slots/options.h"

bool slot_ranges_parse(const char *text, uint8_t *slots, uint8_t value)
{
    while (*(text += strspn(text, ", "))) {
        if (!isdigit((unsigned char)*text))
            return false;
        char *end;
        long first = strtol(text, &end, 10), last = first;
        if (*end == '-' && isdigit((unsigned char)end[1]))
            last = strtol(end + 1, &end, 10);
        if (last < first || last >= SLOTS)
            return false;
        memset(slots + first, value, (size_t)(last - first + 1));
        text = end;
    }
    return true;
}

void slot_ranges_format(struct buf *text, const uint8_t *slots, uint8_t value)
{
    const char *separator = "";
    for (const uint8_t *at = slots, *end = slots + SLOTS; (at = memchr(at, value, (size_t)(end - at)));) {
        const uint8_t *first = at;
        while (at < end && *at == value)
            at++;
        (void)buf_printf(text, "%s%td-%td", separator, first - slots, at - 1 - slots);
        separator = ",";
    }
}

bool duration_parse(void *to, const char *text)
{
    int64_t *seconds = to;
    return local_time_parse_duration(bytes_of_str(text), seconds) && *seconds > 0;
}

static int take_database(const char **text)
{
    char *end;
    long db = isdigit((unsigned char)**text) ? strtol(*text, &end, 10) : -1;
    *text = db < 0 ? *text : end;
    return db < DATABASES_MAX ? (int)db : -1;
}

int database_map_find(const struct database_map *map, int from)
{
    for (int i = 0; i < map->n; i++)
        if (map->from[i] == from)
            return map->to[i];
    return map->n ? -1 : from;
}

bool database_map_parse(void *to, const char *text)
{
    struct database_map *map = to;
    do {
        int from = take_database(&text), number = from;
        if (*text == ':') {
            text++;
            number = take_database(&text);
        }
        if (from < 0 || number < 0 || map->n == DATABASE_MAP_MAX)
            return false;
        for (int i = 0; i < map->n; i++)
            if (map->from[i] == from || map->to[i] == number)
                return false;
        map->from[map->n] = from;
        map->to[map->n++] = number;
    } while (*text++ == ',');
    return text[-1] == '\0';
}

/* Append-only files are replayed through the whole second of --until, which can contain the accident after a fraction.
 * An archive ends before that second anyway, and with --before-flush, the time only selects a flush. */
static int64_t until_second(const struct options *o, struct parsed_time time)
{
    const char *source = o->which == COMMAND_RESTORE ? o->nodes[0] : o->from;
    bool ends_earlier = time.has_fraction && !o->transfer.before_flush && source && !continuous_is_archive(source);
    return time.seconds - (ends_earlier && time.seconds > 1);
}

enum cli_result transfer_check_command(struct options *o, const struct cli *cli)
{
    struct transfer_options *t = &o->transfer;
    char why[TIME_ERROR_SIZE];
    struct parsed_time until = { 0 };
    if (t->until_text && !time_parse(t->until_text, clock_wall_us() / 1000000, &until, why))
        return cli_error(cli, "invalid value '%s' for --until: %s", t->until_text, why);
    t->until = until_second(o, until);
    if (o->which != COMMAND_BACKUP && o->which != COMMAND_IMPORT && o->which != COMMAND_ARCHIVE && t->verify)
        return cli_error(
            cli, "--verify is an option of 'backup' and 'import'; use --dry-run to check without changing anything");
    if (o->which != COMMAND_RESTORE && ((t->match && o->which != COMMAND_IMPORT) || t->slots || t->before_flush))
        return cli_error(cli, "--match, --slots and --before-flush are options of 'restore'");
    if (t->until && o->which != COMMAND_RESTORE && !t->archive && !o->from)
        return cli_error(cli, "--until is an option of 'restore', 'backup ARCHIVE' and 'replace --from'");
    if (t->until / 100 > INT32_MAX) /* Only the source can tell whether a nearer time exists. */
        return cli_error(cli, "the time of --until is in the future; a Unix time must be in seconds");
    if (o->which != COMMAND_ARCHIVE && (t->keep_s || t->list))
        return cli_error(cli, "--keep and --list are options of 'archive'");
    if (o->which != COMMAND_IMPORT && (t->follow || t->cutover || t->scan))
        return cli_error(cli, "--follow, --cutover and --scan are options of 'import'");
    if (o->which != COMMAND_RESTORE && o->which != COMMAND_IMPORT && t->databases.n)
        return cli_error(cli, "--db is an option of 'restore' and 'import'");
    if (o->which != COMMAND_RESTORE && o->which != COMMAND_IMPORT && (t->keep || t->replace || t->flush))
        return cli_error(cli, "--keep-existing, --replace and --flush are options of 'restore' and 'import'");
    return CLI_RUN;
}

static enum cli_result check_options(struct options *o, const struct cli *cli)
{
    struct transfer_options *t = &o->transfer;
    uint8_t slots[SLOTS];
    if (o->slot >= 0 || o->keys_per_second > 0 || o->since)
        return cli_error(cli, "--slot, --since and --keys-per-second are not options of '%s'", o->command);
    if (t->keep + t->replace + t->flush > 1)
        return cli_error(cli, "use only one of --keep-existing, --replace and --flush");
    if (o->which != COMMAND_IMPORT && t->flush && t->before_flush)
        return cli_error(cli, "--flush deletes all keys, but --before-flush restores only some");
    t->follow |= t->cutover;
    if (t->follow && (t->scan || t->keep || t->replace))
        return cli_error(cli, "--follow cannot be combined with --scan, --keep-existing or --replace");
    if (t->skip_flushes && !t->before_flush)
        return cli_error(cli, "--skip-flushes needs --before-flush");
    if (t->slots && !slot_ranges_parse(t->slots, slots, 1))
        return cli_error(cli, "--slots needs a list of slots or ranges, such as 0-99,200");
    t->existing = t->keep ? EXISTING_KEEP : t->replace ? EXISTING_REPLACE : t->flush ? EXISTING_FLUSH : EXISTING_REFUSE;
    return CLI_RUN;
}

static bool set_address(struct connection_options *c, const char *text)
{
    return strstr(text, "://") ? connection_set_uri(c, text) && !c->db
                               : !strchr(text, '/') && connection_set_address(c, text);
}

/* The source never gets the target's password. */
static bool take_source(struct options *o)
{
    struct connection_options *c = &o->transfer.source;
    (void)connection_set_address(c, "127.0.0.1:6379");
    c->password = c->password ? c->password : getenv("OURO_SOURCE_AUTH");
    c->password = c->password && *c->password ? c->password : NULL;
    c->tls = c->cacert || c->cert || c->sni;
    c->insecure = o->server.insecure;
    c->is_source = true;
    return set_address(c, o->nodes[0]);
}

enum cli_result transfer_take_archive(struct options *o, const struct cli *cli)
{
    enum { DEFAULT_KEEP_S = 7 * 86400 };
    struct transfer_options *t = &o->transfer;
    bool reads = t->list || t->verify, needs_address = !reads && !o->server.address_given;
    if (reads && (t->keep_s || o->exec))
        return cli_error(cli, "--list and --verify cannot be combined with --keep or --exec");
    if (o->dry_run)
        return cli_error(cli, "--dry-run is not an option of 'archive'");
    t->keep_s = t->keep_s ? t->keep_s : DEFAULT_KEEP_S;
    o->what = cli->operands[cli->operands_n - 1];
    if (cli->operands_n != 2 + needs_address || (needs_address && !set_address(&o->server, cli->operands[1])))
        return cli_error(cli, "'archive' needs %s",
                         reads ? "only the directory with --list" : "the HOST:PORT of a node, followed by a directory");
    if (strcmp(o->what, "-") == 0 || strstr(o->what, "://"))
        return cli_error(cli, "'archive' needs a local directory; use --exec to copy it elsewhere");
    return CLI_RUN;
}

enum cli_result transfer_take_operands(struct options *o, const struct cli *cli)
{
    if (check_options(o, cli) != CLI_RUN)
        return CLI_ERROR;
    const char **operands = cli->operands + 1;
    int n = cli->operands_n - 1;
    bool backup = o->which == COMMAND_BACKUP, ok = n > 0;
    struct stat st;
    bool is_swapped = n == 2 && set_address(&(struct connection_options){ 0 }, operands[1]) && strchr(operands[1], ':');
    if (backup && n == 2 && !o->transfer.verify && !is_swapped && stat(operands[0], &st) == 0 && S_ISDIR(st.st_mode)) {
        o->transfer.archive = *operands++;
        n--;
    } else if (ok && o->which == COMMAND_RESTORE && o->dry_run && !o->server.address_given &&
               !set_address(&(struct connection_options){ 0 }, operands[n - 1])) {
        o->transfer.is_rehearsal = true;
    } else if (ok && !o->server.address_given && !(backup && o->transfer.verify)) {
        n--;
        ok = set_address(&o->server, backup ? *operands++ : operands[n]);
    }
    o->nodes_n = n;
    memcpy(o->nodes, operands, (size_t)n * sizeof(*o->nodes));
    for (int i = 0; ok && o->which != COMMAND_IMPORT && i < n; i++)
        if (strcmp(operands[i], "-") == 0 || strstr(operands[i], "://"))
            return cli_error(cli,
                             "'%s' needs a local path, not a pipe or a URL. Copy a backup's directory with a tool "
                             "such as tar, restic or rclone",
                             o->command);
    if (ok && (o->which == COMMAND_RESTORE ? n > 0 : n == 1) && (o->which != COMMAND_IMPORT || take_source(o)))
        return CLI_RUN;
    return cli_error(cli, "'%s' needs %s", o->command,
                     backup && o->transfer.verify  ? "only the directory with --verify"
                     : backup                      ? "the HOST:PORT of a node or an archive, followed by a directory"
                     : o->which == COMMAND_RESTORE ? "files or directories, followed by the HOST:PORT of a node"
                                                   : "the HOST:PORT of the source, followed by that of the target");
}
