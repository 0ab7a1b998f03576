/* The attributes of files that only SFTP reaches: the owner and permissions of an existing file, which a write would
 * keep, and the literal target of a symbolic link, which a read would make absolute. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_FILE_ATTRIBUTES_H
#define COVEY_CLI_COMMANDS_INSTANCES_FILE_ATTRIBUTES_H

#include "client/cli/commands/instances/file_place.h"

/* Applies those of "uid", "gid" and "mode" that `attributes` has. Does nothing unless the path leads to a regular
 * file. */
int file_attributes_change(const struct cli *cli, const struct file_place *place, const char *path,
                           const json_t *attributes, struct error *err);
/* After a write: sets the mode again if it has the setuid, setgid or sticky bit. A write to an existing file can clear
 * them, and LXD's servers and agents ignore them. */
int file_attributes_renew_mode(const struct cli *cli, const struct file_place *place, const char *path,
                               const json_t *attributes, struct error *err);

/* Replaces `target` with the link's target. The first call opens *session, which must be NULL before, and which the
 * caller frees. After a failure, `target` is unchanged and *session is NULL. */
int file_link_read(const struct cli *cli, const struct file_place *place, const char *path,
                   struct covey_stream **session, struct buf *target, struct error *err);

#endif
