/* Tokens that are not used yet: running operations of the server. What those for new members and for new clients have in common.
 * Main thread. */
#ifndef COVEY_CLI_TOKENS_H
#define COVEY_CLI_TOKENS_H

#include "cli.h"

enum { TOKEN_NAME, TOKEN_TEXT, TOKEN_EXPIRES, TOKEN_KEYS };

struct token_kind {
    const char *(*name)(const json_t *metadata); /* whom it is for; NULL: the operation is no such token */
    int (*encode)(const json_t *operation, char **token, struct error *err);
    const char *keys[TOKEN_KEYS], *yaml_keys[TOKEN_KEYS];
    bool minutes; /* its end is shown as people read it */
};

int tokens_print(struct cli *cli, struct covey_client *client, const struct token_kind *kind, struct error *err);
/* *found: false when there is none for this name. */
int tokens_revoke(struct cli *cli, struct covey_client *client, const struct token_kind *kind, const char *name,
                  bool *found, struct error *err);

#endif
