/* What the files about the cluster secret share. */
#pragma once

#include "common/clock.h"
#include "common/secret_set.h"
#include "server/drivers/peer/secret.h"

struct secret {
    struct node *node;
    struct secret_set set;  /* in effect */
    struct secret_set next; /* from secret_prepare, or from the last reading of the file */
    struct job *reading;    /* of the file, or NULL */
    msec_t read_at;         /* monotonic: when the file is read again */
    const char *file_error; /* why the last reading was unusable, or NULL */
    struct acl_user *node_user;
};
