/* Under `ouro-slots serve --gateways`, the clients are on the gateways, but monitoring asks one process. Each node
 * therefore publishes its figures in the supervisor's memory. Without such gateways, these functions do nothing. */
#pragma once

#include "common/stat.h"

struct node;

void served_clients_publish(struct node *);
void served_clients_reset(struct node *); /* after CONFIG RESETSTAT */

/* For a struct stat_out: on the first master, it adds the gateways' clients to a metric. */
double served_clients_adjust(const struct stat_row *, double own);
/* The limit that belongs to that number of clients: on the first master, the sum of the gateways' maxclients. */
double served_clients_limit(double own);
