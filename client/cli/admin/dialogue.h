/* Questions of admin init, between the files of its dialogue; dialogue.c begins it. After an answer that means nothing the same
 * question comes again, CLI_QUESTION_TRIES_MAX times at most. Texts and objects that are returned belong to the caller. Main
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
/* Twice the same; it becomes core.trust_password of `config`. */
int ask_new_password(struct cli *cli, const char *question, json_t *config, struct error *err);
/* An address at which this server can listen, or does so already. */
int ask_own_address(struct cli *cli, const json_t *server, char **address, struct error *err);
int ask_member_name(struct cli *cli, char **name, struct error *err);

/* ---- dialogue_pools.c ---- */
/* Which pools are meant: those of a single server, or a cluster's local or remote one, which have fixed names. */
enum pool_kind { POOL_ANY, POOL_LOCAL, POOL_REMOTE };

/* The preseed gets the pool, and its default profile a root disk there. */
int ask_pool(struct cli *cli, const json_t *server, enum pool_kind kind, json_t *preseed, struct error *err);

/* ---- dialogue_networks.c ---- */
/* *made: the server gets a bridge of its own, and no more is to be asked about networks. */
int ask_bridge(struct cli *cli, json_t *preseed, bool *made, struct error *err);
/* What instances are connected to that is there already. */
int ask_nic(struct cli *cli, json_t *preseed, struct error *err);

/* ---- dialogue_join.c ---- */
/* Fills `cluster`, the part of a preseed. *trusted: the cluster has come to trust this server for it. */
int ask_join(struct cli *cli, json_t *cluster, bool *trusted, struct error *err);
/* The join has not come about: the cluster shall not know us under this name. */
void take_trust_back(struct cli *cli, const json_t *cluster);

/* ---- dialogue.c ---- */
json_t *preseed_default_profile(json_t *preseed); /* borrowed; it is made when there is none */

#endif
