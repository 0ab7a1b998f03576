/* What the files of the command line share: the command table's types, parsed arguments, connections, output. One thread, except where a file says
 * otherwise. A command function returns a status and sets `err`; main prints it as "Error: <text>" and exits with 1 (as lxc does, for wrong
 * usage too), or with cli->exit_code. */
#ifndef COVEY_CLIENT_CLI_H
#define COVEY_CLIENT_CLI_H

#include "client/lib/client.h"
#include <stdio.h>

enum {
    CLI_FLAGS_MAX = 512,                 /* flags of one command line */
    CLI_REMOTES_MAX = 64,                /* remotes used by one command */
    CLI_INPUT_BYTES_MAX = 4 << 20,       /* standard input and edited files */
    CLI_COMPLETION_TIMEOUT_MS = 2 * 1000,
    CLI_QUESTION_TRIES_MAX = 100,        /* invalid answers to one question */
};

struct cli;
struct noun; /* noun.h */
typedef int (*command_run)(struct cli *cli, struct error *err);

struct flag {
    const char *id; /* how commands name it; differs from `name` where two flags share a name */
    const char *name;
    char letter;       /* 0 = none */
    const char *value; /* name of its value, NULL = a switch */
    const char *help;
};

struct command {
    const char *path;    /* "cluster list-tokens" */
    const char *aliases; /* other spellings of the last word, comma list */
    const char *args;    /* for the usage line; its words tell completion what stands there: <instance>, <member>, <image>, … */
    int args_min, args_max; /* -1 = any number */
    const char *flags;      /* ids, comma list, without the global ones */
    const char *summary;
    command_run run;         /* NULL: a group */
    const struct noun *noun; /* what a verb of noun.c or device.c is about */
};

struct flag_value {
    const struct flag *flag;
    const char *value; /* "true" for a switch */
};

struct cli_connection {
    char *remote;
    struct covey_client *client;
};

struct cli {
    const char *program; /* as which name we were called */
    bool daemon_grammar; /* lxd, incusd */
    const struct command *command;
    char **argv; /* positional arguments */
    int argc;
    struct flag_value *flags;
    size_t flag_count;
    struct cli_connection connections[CLI_REMOTES_MAX];
    size_t connection_count;
    json_t *remotes;     /* configuration, loaded on demand */
    const char *pool;    /* that holds what the command names; NULL: none does */
    const char *volume;  /* the same, when it names a snapshot */
    const char *type;    /* of the volume, when it is not a custom one */
    const char *network; /* the same, when it names a forward */
    struct {
        const struct covey_client *client; /* NULL: none */
        const char *name;
    } other_project; /* where the objects of this server go, whatever project was chosen */
    bool quiet;
    int exit_code;
    FILE *in;
};

/* ---- command.c: table and parsing ---- */
extern const struct command command_table[];
extern const size_t command_count;
extern const struct flag flag_table[];
extern const size_t flag_table_count;

const struct command *command_find(const char *path);
/* Sets the error for `word`, which is no command below `group` ("" = top): not built yet, or unknown, with what may be meant. next: the word after it, or NULL. */
int command_unknown(const char *program, const char *group, const char *word, const char *next, struct error *err);
/* Sets the error for a flag that the command does not have; letter 0: it is `name`. */
int flag_unknown(const struct cli *cli, const struct command *command, const char *name, size_t len, char letter, const char *arg, struct error *err);
const struct flag *flag_find(const char *id);
bool command_has_flag(const struct command *command, const char *id);
/* Fills command, argv and flags. STATUS_OK with command NULL never happens; help is answered by the caller (flag "help"). On error *where is the
 * deepest group reached (NULL = top), for the hint. */
int command_parse(struct cli *cli, int argc, char **argv, const char **where, struct error *err);
/* Help of a command, or of the group `path` ("" = everything). */
void command_help(const struct cli *cli, const char *path, FILE *out);
const char *cli_flag(const struct cli *cli, const char *id); /* the last value, NULL if not given */
bool cli_switch(const struct cli *cli, const char *id);
size_t cli_flag_list(const struct cli *cli, const char *id, const char **values, size_t max); /* every value, in order */

/* ---- complete.c ---- */
int run_completion(struct cli *cli, struct error *err);
/* deploy/completion, for `covey completion SHELL`; written at build time. */
struct completion_script {
    const char *shell, *text;
};
extern const struct completion_script completion_scripts[];
extern const size_t completion_script_count;
/* The keys that docs/guide/configuration.md has, by its sections; written at build time. */
struct config_key {
    const char *section, *name; /* a star at the end stands for any rest */
    bool is_switch;             /* true or false */
};
extern const struct config_key config_keys[];
extern const size_t config_key_total;
/* Prints candidates for the last of `words` (those after the program's name), one per line. */
void complete_words(struct cli *cli, int count, char **words, FILE *out);

/* ---- remote.c ---- */
/* "remote:name" or "name" -> connection and name (malloc'ed). */
int cli_resolve(struct cli *cli, const char *arg, struct covey_client **client, char **name, struct error *err);
int cli_connect(struct cli *cli, const char *remote, struct covey_client **client, struct error *err); /* NULL = the default remote */
int cli_local(struct cli *cli, struct covey_client **client, struct error *err);
const char *cli_remote_name(struct cli *cli, const char *arg);
void cli_close(struct cli *cli);
const char *cli_state_dir(const struct cli *cli);
/* The project to work in: --project, else the one chosen for this remote, "" = the server's default. Valid as long as the configuration is. */
const char *cli_project(const struct cli *cli, const struct covey_client *client);
int remote_choose_project(struct cli *cli, const struct covey_client *client, const char *project, struct error *err);
/* The URL of a public image server, which only has images; NULL: `arg` names another remote, or none. Valid as long as the configuration is. */
const char *remote_image_server(struct cli *cli, const char *arg);
/* How other servers reach this one: an https:// URL and its certificate (PEM). The caller frees both; NULL on error. */
int remote_reach(struct cli *cli, struct covey_client *client, char **url, char **certificate, struct error *err);
json_t *remote_names(struct cli *cli); /* new reference */
int remote_identity(struct identity *identity, struct error *err);
/* Where a remote is reached, and the certificate (PEM) that it must have; *address is the caller's, NULL for the local socket. name NULL: the default one. */
int remote_address(struct cli *cli, const char *name, char **address, struct buf *certificate, struct error *err);
const json_t *remote_aliases(struct cli *cli); /* borrowed; NULL: none */
int remote_set_alias(struct cli *cli, const char *name, const char *value, struct error *err); /* value NULL: removes it */

/* ---- alias.c ---- */
/* Puts what an alias stands for in its place: *argv is a new list then, whose texts last. */
int alias_expand(struct cli *cli, int *argc, char ***argv, struct error *err);

/* ---- call.c ---- */
/* A call with --project and --target where the method has such fields. Consumes request. */
int cli_call(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response, struct error *err);
/* A method that gives a file, whole; the request gets its project. The caller frees what is in `out`. */
int cli_read_file(struct cli *cli, struct covey_client *client, const char *method, json_t *request, struct buf *out, struct error *err);
int cli_call_etag(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response, char **etag,
                  struct error *err);
int cli_clustered(struct cli *cli, struct covey_client *client, bool *clustered, struct error *err); /* lists have a column more then */
/* How lists of a noun begin: the format must be known, and the first word may name a remote. */
int cli_list_begin(struct cli *cli, struct covey_client **client, struct error *err);
/* The same, and the answer of the noun's method, with whole objects. */
int cli_list(struct cli *cli, const char *method, struct covey_client **client, json_t **reply, struct error *err);
/* Waits for an operation with progress on a terminal; ^C cancels it, a second one ends the program. *final may be NULL. */
int cli_wait(struct cli *cli, struct covey_client *client, const json_t *operation, json_t **final, struct error *err);
/* Calls, then waits. */
int cli_call_wait(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **final, struct error *err);
/* Of what this program is called as: scripts compare that of lxc and incus with what they need. */
const char *cli_version(const struct cli *cli);
/* Whether the program was called as lxc or incus. It then also follows them where covey's own default differs. */
bool cli_is_stock(const struct cli *cli);
void cli_say(const struct cli *cli, const char *fmt, ...) __attribute__((format(printf, 2, 3))); /* nothing with --quiet */
int cli_read_all(FILE *in, struct buf *out, struct error *err);
/* The map that standard input holds as YAML; NULL: it is a terminal or empty. */
int cli_read_given(struct cli *cli, json_t **given, struct error *err);
/* key=value into an object of strings. The value "-" stands on standard input. */
int cli_pair(json_t *object, const char *text, struct error *err);
json_t *cli_pairs(char **words, int count, struct error *err); /* NULL on error */
/* What `set` is told: key=value…, or in the old form two words. NULL on error. */
json_t *cli_changes(char **words, int count, struct error *err);
json_t *cli_words(const char *text); /* "a,b" as a new list; empty words are left out, NULL is none */
/* What standard input holds, or what an editor makes of `initial` on a terminal. */
int cli_edit(struct cli *cli, const char *initial, struct buf *edited, struct error *err);

/* ---- questions.c: on the terminal or standard input; answers belong to the caller ---- */
bool cli_stdin_is_terminal(const struct cli *cli);
/* `default_answer` stands for an empty one; may be NULL. */
int cli_ask(struct cli *cli, const char *question, const char *default_answer, char **answer, struct error *err);
/* These ask again after an answer that means nothing, CLI_QUESTION_TRIES_MAX times at most. */
int cli_ask_bool(struct cli *cli, const char *question, const char *default_answer, bool *value, struct error *err);
int cli_ask_text(struct cli *cli, const char *question, const char *preset, char **answer, struct error *err); /* never empty */
int cli_ask_password(struct cli *cli, const char *question, char **answer, struct error *err);
/* For others that do so: says that an answer means nothing (`why` may be NULL); the error after the last one. */
void cli_ask_again(const char *why);
int cli_no_answer(struct error *err);

/* ---- signals.c ---- */
struct termios;
int signals_start(struct error *err);
/* fn runs on the signal thread for each signal, instead of the default; NULL = the default again. No fn runs after this has returned. */
void signals_handle(void (*fn)(int signal_number, void *ud), void *ud);
/* Settings to be put back if a signal ends the program; fd -1 = none. */
void signals_save_terminal(int fd, const struct termios *settings);
/* A file that is being written, of which half is worth nothing: it goes when it does not become whole, also when a signal ends the program. What is no plain
 * file at that name (a device, a pipe, a link) stays. `name` is borrowed until the end; `slot` is below PARTIAL_FILES. */
enum { PARTIAL_FILES = 2 };
void signals_partial_begin(size_t slot, int folder, const char *name);
void signals_partial_end(size_t slot, bool whole);

/* ---- output.c ---- */
enum { CLI_SHORT_TIME_SIZE = 32, CLI_DECIMAL_SIZE = 32 };
/* "Nov 21, 2026 at 2:15pm (UTC)", as lxc shows it; "" when the text is no time. */
void cli_short_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* "2026/11/21 11:42 UTC", the other form that lxc uses; "" for the times before 1971 that stand for never. */
void cli_minute_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* The same in the local time zone, as `lxc info` shows it. */
void cli_local_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* "5.22GB", by thousands. */
const char *cli_decimal_size(long long bytes, char out[CLI_DECIMAL_SIZE]);
struct table {
    size_t columns, rows;
    const char *const *headers;
    char **cells;
    bool row_lines; /* a line below each row, and headers as they are otherwise */
};
void table_init(struct table *table, const char *const *headers, size_t columns);
void table_add(struct table *table, ...); /* as many const char * as columns (copied) */
void table_add_row(struct table *table, const char *const *cells);
void table_sort(struct table *table); /* by the first column */
void table_free(struct table *table);
void table_render(const struct table *table, struct buf *out);
size_t *table_widths(const struct table *table); /* of each column, its header included; the caller's */
size_t text_width(const char *text, size_t len); /* columns on a terminal of the first `len` bytes */
/* fit.c: the table in at most `width` columns of a terminal, if that is possible; NULL: it fits as it is. */
struct table *table_fit(const struct table *table, size_t width);
void table_fit_free(struct table *table); /* NULL is fine */
void table_render_csv(const struct table *table, struct buf *out);
int table_render_compact(const struct table *table, struct buf *out, struct error *err);
/* Prints by --format: table, csv, compact from the table; json, yaml from raw. */
char *cli_bytes(double number); /* "1.50GiB"; caller frees */
int cli_print(struct cli *cli, const struct table *table, const json_t *raw, struct error *err);
/* The same, sorted; frees the table. */
int cli_list_end(struct cli *cli, struct table *table, const json_t *raw, struct error *err);
int cli_check_format(const struct cli *cli, struct error *err);
int cli_print_yaml(const json_t *value);
char *text_upper(const char *text); /* of ASCII letters; the caller's */
void sql_render(const json_t *reply, struct buf *out); /* an SqlResponse */

/* ---- yaml.c ---- */
json_t *yaml_parse(const char *text, size_t len, bool strict, struct error *err); /* strict: equal keys are refused, else the last counts */
void yaml_write(const json_t *value, struct buf *out);

/* ---- preseed.c ---- */
json_t *preseed_parse(const char *text, size_t len, struct error *err);
int preseed_apply(struct cli *cli, struct covey_client *client, json_t *preseed, struct error *err);
/* For a set-up without questions: a standalone server with neither a managed network nor a NIC in its default profile gets a bridge under the first free name lxdbrN, and its default profile a NIC there. */
int preseed_add_bridge(struct covey_client *client, json_t *preseed, struct error *err);
int preseed_dump(struct cli *cli, struct covey_client *client, json_t **preseed, struct error *err);
/* ---- join.c ---- */
int join_complete(json_t *cluster, struct error *err); /* token -> name, address, certificate; path -> certificate */
char *address_canonical(const char *address);
/* ---- dialogue.c ---- */
int init_interactive(struct cli *cli, struct covey_client *client, struct error *err);
json_t *preseed_empty(void);
/* Adds a pool and makes it the default profile's root. config is taken, NULL = none. */
void preseed_add_pool(json_t *preseed, const char *name, const char *driver, json_t *config);
char *driver_list(const json_t *server, const bool *remote);
bool driver_known(const char *list, const char *name);
/* sqlite on the stopped member's file */
int stopped_database_query(const char *dir, const char *file, const char *query, json_t **reply, struct error *err); /* a file below database/ */
int local_database_query(const char *dir, const char *query, json_t **reply, struct error *err);

/* ---- instance.c ---- */
/* Changes the state of an instance, and says where its log is when that fails. */
int cli_change_and_wait(struct cli *cli, struct covey_client *client, const char *name, const char *action, int64_t timeout, bool force, struct error *err);

/* Deletes an instance or a snapshot that `arg` names; with `force`, a running instance is stopped first. */
int cli_delete_instance(struct cli *cli, const char *arg, bool force, struct error *err);

/* ---- snapshot.c ---- */
/* Deletes the snapshot that `name` means, "c1/snap0"; *is_one: it means one. */
int cli_delete_snapshot(struct cli *cli, struct covey_client *client, char *name, bool *is_one, struct error *err);
/* `name` is "c1/snap0". *snapshot is the caller's, NULL on error. */
int cli_get_snapshot(struct cli *cli, struct covey_client *client, const char *name, json_t **snapshot, char **etag, struct error *err);
int cli_show_snapshot(struct cli *cli, struct covey_client *client, const char *name, struct error *err);
int cli_edit_snapshot(struct cli *cli, struct covey_client *client, const char *name, struct error *err);
int cli_rename_snapshot(struct cli *cli, struct covey_client *client, const char *name, const char *new_name, struct error *err);
void cli_print_snapshots(const json_t *snapshots); /* of info; nothing when there are none */
void cli_show_replicas(struct cli *cli, struct covey_client *client, const char *instance); /* likewise; replica.c */

/* ---- bytes.c ---- */
struct progress { /* of one transfer; starts as zeros */
    int64_t began_ms, shown_ms;
};
int cli_write_all(int fd, const void *data, size_t len, const char *what, struct error *err);
/* "WHAT: 42% (12.30MB/s, 7s left)" on a terminal; total 0: nobody knows it. The line is removed at the end. */
void cli_progress(const struct cli *cli, struct progress *progress, const char *what, int64_t done, int64_t total);
void cli_progress_end(const struct progress *progress);
void progress_text(int64_t done, int64_t total, int64_t elapsed_ms, struct buf *out);
void progress_left(int64_t seconds, struct buf *out);
/* All of `fd` as messages like `part`, whose bytes are `data`. When reading fails the call is cancelled. */
int cli_send_file(struct cli *cli, struct covey_stream *stream, const ProtobufCMessage *part, ProtobufCBinaryData *data, int fd, const char *path, const char *what,
                  struct error *err);
/* Ends an upload whose messages were sent with `status` and `sending`, and frees the stream. *reply is the caller's, NULL on error; may be NULL. */
int cli_upload_end(struct covey_stream *stream, int status, struct error *sending, json_t **reply, struct error *err);

/* ---- cluster.c ---- */
/* The member that the first word names. *etag may be NULL. */
int cluster_member_get(struct cli *cli, struct covey_client **client, json_t **member, char **etag, struct error *err);
int cluster_needed(struct cli *cli, struct covey_client *client, struct error *err); /* `LXD server isn't part of a cluster` */

/* ---- image.c ---- */
/* An alias or (the beginning of) a fingerprint -> the fingerprint to ask for. *name is freed and replaced. */
int image_find(struct cli *cli, struct covey_client *client, char **name, struct error *err);
/* Moves the alias when another image has it. */
int image_add_alias(struct cli *cli, struct covey_client *client, const char *name, const char *fingerprint, struct error *err);
/* image_copy.c: what another server must be told to get the image that `arg` names. Both are the caller's, NULL on error; *image: its record, NULL for one of a
 * public image server. */
int image_source(struct cli *cli, const char *arg, json_t **source, json_t **image, struct error *err);

/* ---- image_server.c ---- */
/* The newest version of each image that a public server has; *images is the caller's, NULL or not, also after an error. */
int image_server_list(const char *server, json_t **images, struct error *err);
/* The one of this alias, or whose fingerprint begins so; of several the one for this machine. *image as above. */
int image_server_find(const char *server, const char *name, json_t **image, struct error *err);

/* ---- device.c ---- */
/* The NIC that attaches to a network: by `network` to a managed one, else to the interface as its kind needs. name: inside, NULL = the server's choice. */
int network_nic(struct cli *cli, struct covey_client *client, const char *network, const char *name, json_t **device, struct error *err);

/* ---- exec.c ---- */
int cli_console(struct cli *cli, struct covey_client *client, const char *name, struct error *err); /* until the user lets go of it */

/* ---- create.c ---- */
/* By the command's flags; `source` may be a snapshot. name "": the server makes one up. */
int copy_instance(struct cli *cli, struct covey_client *from, const char *source, struct covey_client *to, const char *name, struct error *err);

/* Adds to `devices` the instance's devices that --device and --storage change. */
int override_devices(struct cli *cli, struct covey_client *from, const char *source, json_t *devices, struct error *err);

/* ---- migrate.c ---- */
/* Reads --mode: true for push, false for pull. */
int migration_mode(const struct cli *cli, bool *push, struct error *err);
/* What the other server needs to join the operation of `client`: its URL, secrets and certificate. *peer is the caller's, NULL on error. */
int migration_peer(struct cli *cli, struct covey_client *client, const json_t *operation, json_t **peer, struct error *err);
/* Makes `from` offer the instance, and adds to the creation `request` where its target gets it. *operation: the offer, to be cancelled when nobody takes it; the caller's,
 * also after an error. */
int migration_source(struct cli *cli, struct covey_client *from, const char *name, json_t *request, char **operation, struct error *err);
/* The other way: `to` creates it by `request` and waits, and `from` brings the data. *operation: the creation, whose end is still to be waited for. */
int migration_push(struct cli *cli, struct covey_client *from, const char *name, struct covey_client *to, json_t *request, json_t **operation, struct error *err);

/* ---- placement.c ---- */
/* What a creation would do; consumes the request. */
int placement_dry_run(struct cli *cli, struct covey_client *client, const char *name, json_t *request, struct error *err);
int placement_info(struct cli *cli, struct covey_client *client, const char *name, struct error *err);

/* ---- commands ---- */
#define COMMANDS(X) \
    X(cluster_list) X(cluster_show) X(cluster_add) X(cluster_list_tokens) X(cluster_revoke_token) X(cluster_enable) X(cluster_remove) \
    X(cluster_rename) X(cluster_rebalance) X(cluster_evacuate) X(cluster_restore) X(cluster_get) X(cluster_set) X(cluster_unset) X(cluster_update_certificate) \
    X(cluster_edit) X(cluster_role_add) X(cluster_role_remove) X(cluster_group_assign) X(cluster_group_add) X(cluster_group_remove) \
    X(cluster_group_list) X(cluster_group_create) X(cluster_try_scriptlet) \
    X(noun_show) X(noun_delete) X(noun_rename) X(noun_get) X(noun_set) X(noun_unset) X(noun_edit) \
    X(device_add) X(device_get) X(device_list) X(device_override) X(device_remove) X(device_set) X(device_show) X(device_unset) \
    X(network_attach) X(network_detach) X(profile_assign) X(profile_add) X(profile_remove) X(profile_copy) \
    X(warning_list) X(warning_ack) X(warning_delete) \
    X(config_get) X(config_set) X(config_unset) X(config_show) X(config_edit) \
    X(metadata_show) X(metadata_edit) X(template_list) X(template_show) X(template_create) X(template_edit) X(template_delete) \
    X(trust_add) X(trust_list) X(trust_remove) X(trust_list_tokens) X(trust_revoke_token) \
    X(image_import) X(image_list) X(image_info) X(image_show) X(image_delete) X(image_export) X(image_copy) X(image_refresh) X(publish) \
    X(image_alias_list) X(image_alias_create) X(image_alias_delete) X(image_alias_rename) \
    X(profile_list) X(noun_create) \
    X(network_list) X(network_create) X(network_info) X(network_list_leases) X(network_list_allocations) \
    X(given_create) X(acl_list) X(acl_rule_add) X(acl_rule_remove) X(forward_list) X(forward_create) X(forward_show) X(forward_get) X(forward_set) X(forward_unset) \
    X(forward_edit) X(forward_delete) X(forward_port_add) X(forward_port_remove) \
    X(storage_list) X(volume_list) X(volume_create) X(volume_show) X(volume_get) X(volume_set) X(volume_unset) X(volume_edit) X(volume_rename) \
    X(volume_delete) X(volume_attach) X(volume_detach) X(volume_snapshot) X(volume_restore) X(volume_copy) X(volume_move) X(volume_info) X(storage_show) X(storage_create) X(storage_info) X(project_info) X(project_list) X(project_switch) X(project_delete) \
    X(launch) X(init) X(list) X(info) X(exec) X(console) X(file_mount) X(file_push) X(file_pull) X(file_edit) X(file_delete) X(stop) X(start) X(restart) X(pause) X(delete) X(rename) X(move) X(rebuild) X(snapshot) X(restore) X(copy) X(export) X(import) X(volume_export) X(volume_import) \
    X(operation_list) X(operation_show) X(operation_delete) X(monitor) X(rpc) X(query) X(top) X(alias_add) X(alias_list) X(alias_remove) X(alias_rename) X(version) X(completion) X(complete) \
    X(remote_add) X(remote_list) X(remote_remove) X(remote_set_default) X(remote_get_default) X(remote_rename) X(remote_set_url) \
    X(admin_init) X(admin_waitready) X(admin_shutdown) X(admin_sql) X(admin_cluster_list_database) X(admin_cluster_show) \
    X(admin_cluster_edit) X(admin_cluster_set_address) X(admin_cluster_recover) X(admin_cluster_remove_raft_node) \
    X(admin_cluster_rescue) X(admin_cluster_backup) X(admin_cluster_restore) \
    X(admin_activateifneeded) X(admin_recover) X(daemon)
#define DECLARE(name) int run_##name(struct cli *cli, struct error *err);
COMMANDS(DECLARE)
#undef DECLARE

#endif
