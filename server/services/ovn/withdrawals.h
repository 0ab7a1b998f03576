/* The backends that the load balancers of OVN networks do not use at the moment; see docs/design/load-balancers.md. The
 * list is in the leader's memory. The rows of the load balancers have a copy, from which the next leader continues. Any
 * thread, but not in a transaction. */
#ifndef COVEY_SERVER_SERVICES_OVN_WITHDRAWALS_H
#define COVEY_SERVER_SERVICES_OVN_WITHDRAWALS_H

#include "server/model/network_rules.h"

#include <jansson.h>

/* An option of a Load_Balancer row: "ADDRESS=STATE" for each of its withdrawn targets, separated by commas. */
#define OVN_OPTION_WITHDRAWN "covey-withdrawn"

/* A port uses its backends with the lowest value. The numbers are stored. */
enum ovn_backend_state { OVN_BACKEND_IN_USE, OVN_BACKEND_DRAINING, OVN_BACKEND_AWAITED };

struct ovn_withdrawal {
    int64_t network;
    int64_t instance;              /* 0 in an inherited entry, which also has no `until_ms` */
    char address[SUBNET_TEXT_MAX]; /* canonical */
    enum ovn_backend_state state;
    int64_t until_ms; /* for the caller */
    uint64_t serial;  /* not 0: ovn_withdrawal_set() replaces only that version of the entry */
};

/* Adds, replaces or, with OVN_BACKEND_IN_USE, removes an entry. Returns whether the state has changed, in which case
 * the reconciler follows. */
bool ovn_withdrawal_set(const struct ovn_withdrawal *entry);
/* Returns copies in `arena`. */
struct ovn_withdrawal *ovn_withdrawals_list(struct arena *arena, size_t *count);
enum ovn_backend_state ovn_backend_state(int64_t network, const char *address);
/* Returns a new object with the state of each withdrawn address of the network. */
json_t *ovn_withdrawn_addresses(int64_t network);

/* Adds the entries that earlier leaders have left in a network's Load_Balancer rows, which are the values of
 * `balancers`. Only the first call for a network in each term does that. */
void ovn_withdrawals_inherit(int64_t network, json_t *balancers);
/* Sets the function that is called after entries were inherited. It must not block. Call this at startup. */
void ovn_withdrawals_watch(void (*inherited)(void));

/* Waits until every chassis has applied the northbound database, for a few seconds at most. Blocks. */
int ovn_await_hosts(struct error *err);

#endif
