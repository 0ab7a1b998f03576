/* The commands of covey-archive. Each is described where it is defined. */
#ifndef COVEY_HELPERS_ARCHIVE_COMMANDS_H
#define COVEY_HELPERS_ARCHIVE_COMMANDS_H

#include "server/helpers/common/command.h"

int helper__unpack(const json_t *in, json_t *out, struct error *err);
int helper__metadata(const json_t *in, json_t *out, struct error *err);
int helper__pack(const json_t *in, json_t *out, struct error *err);
int helper__restore(const json_t *in, json_t *out, struct error *err);
int helper__send_changes(const json_t *in, json_t *out, struct error *err);
int helper__send_difference(const json_t *in, json_t *out, struct error *err);
int helper__clone_tree(const json_t *in, json_t *out, struct error *err);
int helper__apply_changes(const json_t *in, json_t *out, struct error *err);
int helper__record_changes(const json_t *in, json_t *out, struct error *err);
int helper__digest(const json_t *in, json_t *out, struct error *err);
int helper__publish(const json_t *in, json_t *out, struct error *err);
int helper__flatten(const json_t *in, json_t *out, struct error *err);
int helper__volume_data(const json_t *in, json_t *out, struct error *err);
int helper__backup(const json_t *in, json_t *out, struct error *err);
int helper__backup_index(const json_t *in, json_t *out, struct error *err);
int helper__backup_join(const json_t *in, json_t *out, struct error *err);
int helper__backup_stream(const json_t *in, json_t *out, struct error *err);
int helper__receive(const json_t *in, json_t *out, struct error *err);
int helper__restic_init(const json_t *in, json_t *out, struct error *err);
int helper__restic_backup(const json_t *in, json_t *out, struct error *err);
int helper__restic_restore(const json_t *in, json_t *out, struct error *err);
int helper__restic_list(const json_t *in, json_t *out, struct error *err);
int helper__restic_dump(const json_t *in, json_t *out, struct error *err);
int helper__restic_serve_disk(const json_t *in, json_t *out, struct error *err);
int helper__disk_read_files(const json_t *in, json_t *out, struct error *err);
int helper__restic_snapshots(const json_t *in, json_t *out, struct error *err);
int helper__restic_prune(const json_t *in, json_t *out, struct error *err);
int helper__restic_check(const json_t *in, json_t *out, struct error *err);
int helper__restic_unlock(const json_t *in, json_t *out, struct error *err);
int helper__restic_trial(const json_t *in, json_t *out, struct error *err);
int helper__restic_remove_trial(const json_t *in, json_t *out, struct error *err);
int helper__templates(const json_t *in, json_t *out, struct error *err);
int helper__describe(const json_t *in, json_t *out, struct error *err);
int helper__update_metadata(const json_t *in, json_t *out, struct error *err);
int helper__template_list(const json_t *in, json_t *out, struct error *err);
int helper__template_read(const json_t *in, json_t *out, struct error *err);
int helper__template_write(const json_t *in, json_t *out, struct error *err);
int helper__template_remove(const json_t *in, json_t *out, struct error *err);

#endif
