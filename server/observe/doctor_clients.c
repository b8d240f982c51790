/* Checks of DOCTOR: clients, security, Sentinel. */
#include "server/observe/doctor_facts.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "server/base/options.h"

/* ---- clients ---- */

static enum doctor_state clients_full(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->clients * 10 <= f->maxclients * 9)
        return DOCTOR_FINE;
    if (f->options->net.timeout == 0 && f->most.idle > 0.1)
        doctor_cure(w, "CONFIG SET timeout 3600");
    else
        doctor_cure(w, "CONFIG SET maxclients %" PRIu64, 2 * f->maxclients);
    return doctor_found(
        w,
        "%s of %s connections are taken, %.0f %% of them idle for more than an hour; most (%.0f %%) are "
        "%s. A pool in the client needs few.",
        doctor_count((double)f->clients).s, doctor_count((double)f->maxclients).s, 100 * f->most.idle,
        100 * f->most.share, f->most.who);
}

static enum doctor_state no_pool(const struct doctor_facts *f, struct doctor_words *w)
{
    const double few = 10; /* health checks of an idle server, and what costs nothing */
    if (f->ten.minutes < 10)
        return doctor_unknown(w, "the history has less than 10 minutes yet");
    double new = (double)f->ten.mean[SERIES_CLIENTS_NEW], commands = (double)f->ten.mean[SERIES_COMMANDS];
    if (new < few || new <= 0.1 * commands)
        return DOCTOR_FINE;
    doctor_cure(w, "a pool of connections in the client");
    return doctor_found(w,
                        "%.0f new connections a second for %.0f commands, most from %s: connecting costs more than the "
                        "request.",
                        new, commands, f->newest_host[0] ? f->newest_host : "several hosts");
}

/* What does the same in parts. */
static const char *instead_of(const char *command)
{
    static const struct {
        const char *commands, *instead;
    } ways[] = {
        { " KEYS ", "SCAN instead of KEYS; ACL SETUSER default -keys refuses it" },
        { " LRANGE ", "LRANGE with smaller ranges, one after the other" },
        { " LINDEX LINSERT LPOS LREM LSET ", "shorter lists, or a hash or sorted set, which find an element quickly" },
        { " HGETALL HKEYS HVALS ", "HSCAN instead, or HMGET with the fields that are needed" },
        { " SMEMBERS ", "SSCAN instead of SMEMBERS, or SMISMEMBER to look for some" },
        { " SDIFF SINTER SUNION ", "smaller sets, or SSCAN of one and SMISMEMBER of the others" },
        { " ZRANGE ZREVRANGE ", "ZSCAN instead, or smaller ranges, one after the other" },
        { " ZRANGEBYLEX ZRANGEBYSCORE ZREVRANGEBYLEX ZREVRANGEBYSCORE ", "the same with LIMIT 0 1000, or ZSCAN" },
        { " XRANGE XREAD XREADGROUP XREVRANGE ", "the same with COUNT 1000, again and again" },
        { " GEORADIUS GEORADIUSBYMEMBER GEOSEARCH ", "a smaller radius, or COUNT 100 ANY" },
        { " SORT SORT_RO ", "a sorted set, which is in order already, instead of SORT" },
        { " DEL ", "UNLINK instead of DEL, or CONFIG SET lazyfree-lazy-user-del yes" },
        { " FLUSHALL FLUSHDB ", "the same with ASYNC, or CONFIG SET lazyfree-lazy-user-flush yes" },
        { " SAVE ", "BGSAVE instead of SAVE" },
    };
    char word[72];
    snprintf(word, sizeof(word), " %s ", command);
    for (size_t i = 0; i < sizeof(ways) / sizeof(*ways); i++)
        if (strstr(ways[i].commands, word))
            return ways[i].instead;
    return "ask for less at a time; SLOWLOG GET 10 shows the arguments";
}

static enum doctor_state keys_command(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->slow_log)
        return doctor_unknown(w,
                              "the slow log leaves out commands of 100 ms: slowlog-log-slower-than, slowlog-max-len");
    if (f->slowest.ms <= 0)
        return DOCTOR_FINE;
    bool keys = strcmp(f->slowest.command, "KEYS") == 0;
    double others_ms = f->slowest.ms - f->slowest.own_ms;
    bool crowded = !keys && !f->slowest.measured && f->hour.mean[SERIES_LOOP_WAIT] > 0.1; /* any is slow at times */
    char others[64] = "";
    if (others_ms * 2 > f->slowest.ms)
        snprintf(others, sizeof(others), ", %s of it for other processes", doctor_time(others_ms / 1000).s);
    const char *cure = crowded ? "run fewer processes on these cores; SLOWLOG GET 10 shows the commands"
                               : instead_of(f->slowest.command);
    const char *log = f->slowest.restarted ? strstr(cure, "; SLOWLOG") : NULL; /* it has begun anew */
    doctor_cure(w, "%.*s", (int)(log ? log - cure : (ptrdiff_t)strlen(cure)), cure);
    return doctor_found(w,
                        "Client %s ran %s%s%s in the last hour: everybody waited %s%s. This ends an hour after the "
                        "last one%s.",
                        f->slowest.who, f->slowest.command, f->slowest.keys[0] ? " on " : "", f->slowest.keys,
                        doctor_time(f->slowest.ms / 1000).s,
                        crowded ? ", perhaps because other processes had the processor" : others,
                        f->slowest.restarted ? "" : ", or with SLOWLOG RESET");
}

/* Beyond 100 MB it is neither a large reply under way nor a short stall. */
static enum doctor_state unread_replies(const struct doctor_facts *f, struct doctor_words *w)
{
    const double much = 100.0 * 1024 * 1024;
    if (!f->rows)
        return doctor_unknown(w, "the history has no figures yet");
    if (f->unread <= much || f->unread * 10 <= (double)f->used)
        return DOCTOR_FINE;
    if (f->reader.id == 0 || f->reader.bytes * 2 < f->unread) {
        doctor_cure(w, "CONFIG SET client-output-buffer-limit \"normal 256mb 64mb 60\"");
        return doctor_found(w, "%s of replies wait for clients that do not read them. A limit closes such clients.",
                            doctor_size(f->unread).s);
    }
    doctor_cure(w, "CLIENT KILL ID %" PRIu64, f->reader.id);
    return doctor_found(w,
                        "Client %s does not read its replies: %s wait for it%s. client-output-buffer-limit closes such "
                        "clients by itself.",
                        f->reader.who, doctor_size(f->reader.bytes).s,
                        f->reader.bytes < (double)f->used ? ", and take memory from the data" : ""); /* else shared */
}

const struct doctor_check doctor_client_checks[CLIENT_CHECKS] = {
    { "clients-full", DOCTOR_ERROR, clients_full, "more than 90 % of maxclients are connected" },
    { "no-pool", DOCTOR_WARNING, no_pool, "10 new connections a second, and more than 1 for 10 commands, for 10 min" },
    { "keys-command", DOCTOR_WARNING, keys_command,
      "a KEYS in the slow log, or a command above 100 ms, in the last hour" },
    { "unread-replies", DOCTOR_WARNING, unread_replies,
      "100 MB of replies, and a tenth of the memory, wait for clients that do not read them" },
};

/* ---- security ---- */

static bool is_loopback(const char *address)
{
    address += *address == '-';
    return strncmp(address, "127.", 4) == 0 || strcmp(address, "::1") == 0 || strcmp(address, "localhost") == 0;
}

static enum doctor_state open_door(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct net_config *net = &f->options->net;
    const char *open = NULL;
    for (int i = 0; i < net->bind_n && !open; i++)
        open = is_loopback(net->bind[i]) ? NULL : net->bind[i];
    int port = net->port ? net->port : f->options->tls.port;
    if (!open || !port || net->protected_mode || !f->open)
        return DOCTOR_FINE;
    if (f->clients_from_afar)
        doctor_cure(w, "a user with a password for the clients (ACL SETUSER), then ACL SETUSER default off");
    else
        doctor_cure(w, "CONFIG SET protected-mode yes");
    return doctor_found(w,
                        "Anybody who reaches port %d can read, change and delete everything: there is no password. "
                        "Protected mode lets only this machine in until there is one%s.",
                        port, f->clients_from_afar ? ", which would shut out clients that are connected" : "");
}

static enum doctor_state certificate(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { SOON_S = 21 * 86400 };
    const char *file = f->options->tls.cert_file ? f->options->tls.cert_file : "";
    if (f->certificate_early_s) {
        w->urgent = true;
        doctor_cure(w, "check the clock of this machine, or replace %s", file);
        return doctor_found(w, "The certificate is not valid for another %s: clients refuse it.",
                            doctor_time((double)f->certificate_early_s).s);
    }
    if (f->certificate_s == INT64_MAX || (f->certificate_s >= SOON_S && !f->certificate_newer))
        return DOCTOR_FINE;
    if (f->certificate_newer)
        doctor_cure(w, "CONFIG SET tls-cert-file %s", file);
    else
        doctor_cure(w, "renew %s", file);
    const char *newer = f->certificate_newer ? "; its file has another one, which is not loaded" : "";
    w->urgent = f->certificate_s <= 0;
    if (w->urgent)
        return doctor_found(w, "The certificate has expired: clients refuse it%s.", newer);
    return doctor_found(w, "The certificate ends in %s%s.", doctor_time((double)f->certificate_s).s, newer);
}

static enum doctor_state wrong_password(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { MANY = 20 }; /* a person who tries is none */
    if (f->refused.times < MANY)
        return DOCTOR_FINE;
    doctor_cure(w, "give the client the right password; if it is not yours, keep it from this port");
    return doctor_found(w,
                        "Logins as user %s are refused again and again: %s times, the last one from %s. It has a wrong "
                        "password, or somebody guesses.",
                        f->refused.user, doctor_count((double)f->refused.times).s, f->refused.client);
}

const struct doctor_check doctor_security_checks[SECURITY_CHECKS] = {
    { "open-door", DOCTOR_ERROR, open_door, "no password, no protected mode, and not only loopback addresses" },
    { "certificate", DOCTOR_WARNING, certificate,
      "the certificate ends within 21 days, or its file is newer; an error while it is not valid" },
    { "wrong-password", DOCTOR_WARNING, wrong_password,
      "20 logins as the same user are refused, a minute apart at most" },
};

/* ---- Sentinel ---- */

static enum doctor_state sentinels_few(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { LEAST = 3 };
    if (f->masters_watched == 0)
        return doctor_unknown(w, "no master is watched");
    if (!f->watched.name[0])
        return DOCTOR_FINE;
    if (f->watched.sentinels < LEAST)
        doctor_cure(w, "a third Sentinel on a third machine: SENTINEL MONITOR %s there", f->watched.name);
    else
        doctor_cure(w, "SENTINEL SENTINELS %s", f->watched.name);
    return doctor_found(w, "If %s (%s) dies, nobody may choose a new master: %d of %d Sentinels answer.",
                        f->watched.host, f->watched.name, f->watched.alive, f->watched.sentinels);
}

const struct doctor_check doctor_sentinel_checks[SENTINEL_CHECKS] = {
    { "sentinels-few", DOCTOR_ERROR, sentinels_few, "fewer than 3 Sentinels, or no majority of them answers" },
};
