/* Actions on instances that several commands share. */
#ifndef COVEY_CLI_COMMANDS_INSTANCE_H
#define COVEY_CLI_COMMANDS_INSTANCE_H

#include "client/cli/core/cli.h"

/* Changes the state of an instance. If that fails, the error says where the log is. */
int cli_change_and_wait(struct cli *cli, struct covey_client *client, const char *name, const char *action,
                        int64_t timeout, bool force, struct error *err);
/* Stops an instance by force for a command that starts it again. An application is asked to stop first. An
 * ephemeral instance is not deleted. */
int cli_stop_and_keep(struct cli *cli, struct covey_client *client, const json_t *instance, struct error *err);
/* Refuses a protected instance, for a command that would stop or copy it before the server refuses its deletion. */
int cli_check_deletable(const char *arg, const json_t *instance, struct error *err);
/* Deletes the instance or snapshot that `arg` names. With `force`, a running instance is stopped first. */
int cli_delete_instance(struct cli *cli, const char *arg, bool force, struct error *err);
struct console_hooks {
    /* Called once the console is connected, before any of its output is printed. */
    int (*attached)(void *ud, struct error *err);
    /* May replace a piece of output with data that stays valid until the next call. On another thread; may be NULL. */
    void (*filter)(void *ud, const uint8_t **data, size_t *len);
    void *ud;
};
/* Attaches to the console until the user detaches or the instance stops. `hooks` may be NULL. */
int cli_console(struct cli *cli, struct covey_client *client, const char *name, const struct console_hooks *hooks,
                struct error *err);
/* Copies an instance or snapshot according to the command's flags. If `name` is "", the server generates one. Unless
 * `out` is NULL, the caller releases the operation in *out. */
int copy_instance(struct cli *cli, struct covey_client *from, const char *source, struct covey_client *to,
                  const char *name, json_t **out, struct error *err);
/* Adds the devices that --device and --storage change to the request's. Their other options are those that the instance
 * would have on the server `to`, with the request's profiles and --target-project. */
int override_devices(struct cli *cli, struct covey_client *from, const char *source, struct covey_client *to,
                     json_t *request, struct error *err);
/* Adds --config and --device to an import's request as its field "overrides". */
int add_import_overrides(struct cli *cli, json_t *request, struct error *err);
/* Builds the NIC that attaches to a managed network or to a host interface. `name` is the interface's name in the
 * instance; if it is NULL, the server chooses one. */
int network_nic(struct cli *cli, struct covey_client *client, const char *network, const char *name, json_t **device,
                struct error *err);
/* Prints the replica section of `info`, if the instance has replicas. */
void cli_show_replicas(struct cli *cli, struct covey_client *client, const char *instance);
/* Prints where a creation would place the instance. Consumes the request. */
int placement_dry_run(struct cli *cli, struct covey_client *client, const char *name, json_t *request,
                      struct error *err);
int placement_info(struct cli *cli, struct covey_client *client, const char *name, struct error *err);

#endif
