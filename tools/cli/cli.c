/* See cli.h. */
#include "tools/cli/cli.h"

#include <getopt.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/assert.h"
#include "common/num.h"

enum {
    OPTIONS_MAX = 128,
    OPERAND = 1,      /* what getopt_long returns for an argument that is not an option */
    FIRST_LONG = 256, /* what it returns for the long form of the first option */
};

struct parser {
    struct cli_option rows[OPTIONS_MAX];
    struct option longs[OPTIONS_MAX + 1];
    char letters[3 + 2 * OPTIONS_MAX];
    int n;
    bool help, version, ignored;
};

enum cli_result cli_error(const struct cli *cli, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)fprintf(stderr, "%s: ", cli->program);
    (void)vfprintf(stderr, format, args);
    (void)fprintf(stderr, "\nTry '%s --help' for more information.\n", cli->program);
    va_end(args);
    return CLI_ERROR;
}

bool cli_real(const char *text, double min, double max, double *ret)
{
    char *end;
    double v = strtod(text, &end);
    if (end == text || *end || !(v >= min && v <= max))
        return false;
    *ret = v;
    return true;
}

bool cli_whole(const char *text, double min, double max, uint64_t *ret)
{
    double real;
    uint64_t v;
    if (!cli_real(text, min, max, &real))
        return false;
    if (!num_parse_u64(bytes_of_str(text), &v)) { /* This comes first because a double has only 53 bits. */
        if (real < 0 || real > 0x1p53 || real != (double)(uint64_t)real)
            return false;
        v = (uint64_t)real;
    }
    *ret = v;
    return true;
}

/* ---- The table ---- */

static void add_options(struct parser *p, const struct cli_option *rows)
{
    for (const struct cli_option *o = rows; o->type != CLI_END; o++) {
        ASSERT(p->n < OPTIONS_MAX);
        bool flag = o->type == CLI_FLAG || o->type == CLI_CHOICE;
        p->longs[p->n] = (struct option){ o->name, flag ? no_argument : required_argument, NULL, FIRST_LONG + p->n };
        p->rows[p->n++] = *o;
        if (!o->letter)
            continue;
        char *end = strchr(p->letters, '\0');
        end[0] = o->letter;
        end[1] = flag ? '\0' : ':';
    }
}

static bool parse_host(void *to, const char *value)
{
    return connection_set_host(to, bytes_of_str(value));
}

static bool parse_port(void *to, const char *value)
{
    return connection_set_port(to, bytes_of_str(value));
}

static bool parse_uri(void *to, const char *value)
{
    return connection_set_uri(to, value);
}

static void add_connection_options(struct parser *p, struct connection_options *c)
{
    const struct cli_option rows[] = {
        { "host", 'h', CLI_CUSTOM, c, .parse = parse_host },
        { "port", 'p', CLI_CUSTOM, c, .parse = parse_port },
        { "uri", 'u', CLI_CUSTOM, c, .parse = parse_uri },
        { "password", 'a', CLI_TEXT, (void *)&c->password },
        { "pass", 0, CLI_TEXT, (void *)&c->password },
        { "user", 0, CLI_TEXT, (void *)&c->user },
        { "no-auth-warning", 0, CLI_FLAG, &p->ignored }, /* The tools print no such warning. */
        { "tls", 0, CLI_FLAG, &c->tls },
        { "insecure", 0, CLI_FLAG, &c->insecure },
        { "sni", 0, CLI_TEXT, (void *)&c->sni },
        { "cacert", 0, CLI_TEXT, (void *)&c->cacert },
        { "cacertdir", 0, CLI_TEXT, (void *)&c->cacertdir },
        { "cert", 0, CLI_TEXT, (void *)&c->cert },
        { "key", 0, CLI_TEXT, (void *)&c->key },
        { "tls-ciphers", 0, CLI_TEXT, (void *)&c->ciphers },
        { "tls-ciphersuites", 0, CLI_TEXT, (void *)&c->ciphersuites },
        { 0 },
    };
    connection_init(c);
    add_options(p, rows);
}

static const struct cli_option *find_option(const struct parser *p, int code)
{
    for (int i = 0; code && i < p->n; i++)
        if (code == FIRST_LONG + i || code == p->rows[i].letter)
            return &p->rows[i];
    return NULL;
}

/* ---- Parsing ---- */

static bool store(const struct cli_option *o, const char *value)
{
    uint64_t v;
    switch (o->type) {
    case CLI_FLAG: *(bool *)o->to = true; return true;
    case CLI_CHOICE: *(int *)o->to = (int)o->min; return true;
    case CLI_TEXT: *(const char **)o->to = value; return true;
    case CLI_REAL: return cli_real(value, o->min, o->max, o->to);
    case CLI_CUSTOM: return o->parse(o->to, value);
    default: break;
    }
    if (!cli_whole(value, o->min, o->max, &v))
        return false;
    if (o->type == CLI_INT)
        *(int *)o->to = (int)v;
    else if (o->type == CLI_U32)
        *(uint32_t *)o->to = (uint32_t)v;
    else
        *(uint64_t *)o->to = v;
    return true;
}

static enum cli_result refuse_value(const struct cli *cli, const struct cli_option *o, const char *value)
{
    if (o->parse == parse_uri) /* The value may contain a password, so it is not repeated. */
        return cli_error(cli, "invalid URI: expected redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]");
    if (o->type == CLI_CUSTOM)
        return cli_error(cli, "invalid value '%s' for --%s", value, o->name);
    return cli_error(cli, "invalid value '%s' for --%s: expected %s from %.15g to %.15g", value, o->name,
                     o->type == CLI_REAL ? "a number" : "an integer", o->min, o->max);
}

static enum cli_result add_operand(struct cli *cli, const char *word)
{
    if (cli->operands_n == cli->operands_max)
        return cli_error(cli, "unexpected argument '%s'", word);
    cli->operands[cli->operands_n++] = word;
    return CLI_RUN;
}

/* Handles one result of getopt_long. `word` is the argument that it read last. */
static enum cli_result take(struct cli *cli, struct parser *p, int code, const char *word)
{
    if (code == OPERAND)
        return add_operand(cli, optarg);
    if ((code == ':' && optopt == 'h') || (code == 'h' && optarg && optarg[0] == '-')) {
        p->help = true;
        return CLI_RUN;
    }
    const struct cli_option *o = find_option(p, code == ':' || code == '?' ? optopt : code);
    if (!o && optopt)
        return cli_error(cli, "unknown option '-%c'", optopt);
    if (!o)
        return cli_error(cli, "unknown or ambiguous option '%.*s'", (int)strcspn(word, "="), word);
    if (code == ':' || code == '?')
        return cli_error(cli, "--%s %s", o->name, code == ':' ? "needs a value" : "takes no value");
    return store(o, optarg) ? CLI_RUN : refuse_value(cli, o, optarg);
}

enum cli_result cli_parse(struct cli *cli, int argc, char **argv)
{
    struct parser p = { .letters = "-:" }; /* Return operands in order, and leave error messages to us. */
    const struct cli_option general[] = {
        { "help", cli->connection ? '\0' : 'h', CLI_FLAG, &p.help },
        { "version", 'v', CLI_FLAG, &p.version },
        { 0 },
    };
    add_options(&p, general);
    add_options(&p, cli->options);
    if (cli->connection)
        add_connection_options(&p, cli->connection);

    optind = 0; /* This resets getopt_long. */
    int code;
    while (!p.version && (code = getopt_long(argc, argv, p.letters, p.longs, NULL)) != -1) {
        if (take(cli, &p, code, argv[optind - 1]) == CLI_ERROR)
            return CLI_ERROR;
        if (p.help)
            return CLI_HELP;
        while (cli->is_operand && optind < argc && cli->is_operand(cli, argv[optind]))
            if (add_operand(cli, argv[optind++]) == CLI_ERROR)
                return CLI_ERROR;
    }
    if (p.version) {
        puts("ouro " OURO_VERSION);
        return CLI_DONE;
    }
    for (int i = optind; i < argc; i++) /* the arguments after "--" */
        if (add_operand(cli, argv[i]) == CLI_ERROR)
            return CLI_ERROR;
    return CLI_RUN;
}
