/* Calls that apply the common flags, waiting for operations, and reading a command's input. */
#ifndef COVEY_CLI_CORE_CALL_H
#define COVEY_CLI_CORE_CALL_H

#include "client/cli/core/cli.h"

/* Calls a method, with --project and --target where its request has such fields. Consumes the request. */
int cli_call(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response,
             struct error *err);
int cli_call_etag(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response,
                  char **etag, struct error *err);
/* Calls a method that streams a file, and appends the whole file to `out`. Consumes the request. */
int cli_read_file(struct cli *cli, struct covey_client *client, const char *method, json_t *request, struct buf *out,
                  struct error *err);
int cli_clustered(struct cli *cli, struct covey_client *client, bool *clustered, struct error *err);
/* Starts a list command: validates --format and connects to the remote that the first argument names. */
int cli_list_begin(struct cli *cli, struct covey_client **client, struct error *err);
/* Like cli_list_begin(), and then calls the list method for whole objects. */
int cli_list(struct cli *cli, const char *method, struct covey_client **client, json_t **reply, struct error *err);
/* Waits for an operation, with progress on a terminal. The first interrupt cancels the operation, and the second ends
 * the program. `final` may be NULL. */
int cli_wait(struct cli *cli, struct covey_client *client, const json_t *operation, json_t **final, struct error *err);
int cli_call_wait(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **final,
                  struct error *err);

int cli_read_all(FILE *in, struct buf *out, struct error *err);
/* Parses standard input as a YAML map. *given is NULL if the input is a terminal or empty. */
int cli_read_given(struct cli *cli, json_t **given, struct error *err);
/* Adds "key=value" to an object of strings. The value "-" is read from standard input. */
int cli_pair(json_t *object, const char *text, struct error *err);
/* Returns NULL on error. */
json_t *cli_pairs(char **words, int count, struct error *err);
/* Parses the arguments of a `set` command: key=value pairs, or a key and a value. Returns NULL on error. */
json_t *cli_changes(char **words, int count, struct error *err);
/* Splits "a,b" into a new array, without empty words. `text` may be NULL. */
json_t *cli_words(const char *text);
/* On a terminal, opens `initial` in an editor. Otherwise reads standard input. */
int cli_edit(struct cli *cli, const char *initial, struct buf *edited, struct error *err);

#endif
