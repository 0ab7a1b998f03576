/* The questions of `admin init`, shared by the dialogue's files; dialogue.c is the entry point. A question is repeated
 * after an invalid answer, at most CLI_QUESTION_TRIES_MAX times. The caller owns returned strings and objects. Main
 * thread. */
#ifndef COVEY_CLI_DIALOGUE_H
#define COVEY_CLI_DIALOGUE_H

#include "client/cli/core/cli.h"

#define ASK(call)                                                                                                      \
    do {                                                                                                               \
        int ask_status = (call);                                                                                       \
        if (ask_status)                                                                                                \
            return ask_status;                                                                                         \
    } while (0)

/* ---- dialogue_server.c ---- */
/* Asks for a password twice and stores it as core.trust_password in `config`. */
int ask_new_password(struct cli *cli, const char *question, json_t *config, struct error *err);
/* Asks for an address on which this server can listen or already listens. */
int ask_own_address(struct cli *cli, const json_t *server, char **address, struct error *err);
int ask_member_name(struct cli *cli, char **name, struct error *err);

/* ---- dialogue_pools.c ---- */
/* The pool to ask for: a standalone server's, or a cluster's local or remote pool, which have fixed names. */
enum pool_kind { POOL_ANY, POOL_LOCAL, POOL_REMOTE };

/* Adds the pool to the preseed, and a root disk on it to the default profile. */
int ask_pool(struct cli *cli, const json_t *server, enum pool_kind kind, json_t *preseed, struct error *err);

/* ---- dialogue_networks.c ---- */
/* Offers a new bridge. If *made is set, no further network question is needed. */
int ask_bridge(struct cli *cli, json_t *preseed, bool *made, struct error *err);
/* Asks for an existing bridge or interface to connect instances to. */
int ask_nic(struct cli *cli, json_t *preseed, struct error *err);

/* ---- dialogue_join.c ---- */
/* Fills the preseed's `cluster` section. *trusted is set if the dialogue added this server to the trust store. */
int ask_join(struct cli *cli, json_t *cluster, bool *trusted, struct error *err);
/* Removes this server's certificate from the cluster's trust store after a failed join. */
void revoke_join_trust(struct cli *cli, const json_t *cluster);

/* ---- dialogue.c ---- */
json_t *preseed_default_profile(json_t *preseed); /* borrowed; created if it is missing */

#endif
