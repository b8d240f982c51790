/* Completes the commands that `status` advises, so that they work as printed. */
#include <string.h>

#include "common/buf.h"
#include "status.h"

void status_complete_fix(struct status_note *note, const struct connection_options *o)
{
    /* A command that is meant to be pasted has an address and ends the text. Those of DOCTOR have their TLS options. */
    const char *command = strstr(note->fix, "ouro-slots ");
    if (!command || !strchr(command, ':'))
        return;
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&b, note->fix);
    connection_append_options(&b, strstr(command, " --tls") ? &(struct connection_options){ .user = o->user } : o);
    if (b.n < sizeof(note->fix)) {
        memcpy(note->fix, buf_cstr(&b), b.n + 1);
        printable(note->fix);
    }
    buf_done(&b);
}
