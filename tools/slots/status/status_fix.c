/* Completes the commands that `status` advises, so that they work as printed. */
#include <string.h>

#include "common/buf.h"
#include "status.h"

static void append_option(struct buf *b, const char *name, const char *value)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./:@+";
    if (!value)
        return;
    const char *quote = value[0] && !value[strspn(value, plain)] ? "" : "'";
    (void)buf_printf(b, " %s %s", name, quote);
    for (const char *c = value; *c; c++)
        (void)(*c == '\'' ? buf_append_str(b, "'\\''") : buf_append_char(b, *c));
    (void)buf_append_str(b, quote);
}

void status_complete_fix(struct status_note *note, const struct connection_options *o)
{
    /* A command that is meant to be pasted has an address and ends the text. Those of DOCTOR have their TLS options. */
    const char *command = strstr(note->fix, "ouro-slots ");
    if (!command || !strchr(command, ':'))
        return;
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&b, note->fix);
    append_option(&b, "--user", o->user);
    if (o->tls && !strstr(command, " --tls")) {
        (void)buf_append_str(&b, o->insecure ? " --tls --insecure" : " --tls");
        append_option(&b, "--sni", o->sni);
        append_option(&b, "--cacert", o->cacert);
        append_option(&b, "--cacertdir", o->cacertdir);
        append_option(&b, "--cert", o->cert);
        append_option(&b, "--key", o->key);
        append_option(&b, "--tls-ciphers", o->ciphers);
        append_option(&b, "--tls-ciphersuites", o->ciphersuites);
    }
    if (b.n < sizeof(note->fix)) {
        memcpy(note->fix, buf_cstr(&b), b.n + 1);
        printable(note->fix);
    }
    buf_done(&b);
}
