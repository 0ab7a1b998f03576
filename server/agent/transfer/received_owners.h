/* Sets the owners of files that came from another server. Nothing else may be using the volume. Any thread; blocks on
 * the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_RECEIVED_OWNERS_H
#define COVEY_SERVER_AGENT_TRANSFER_RECEIVED_OWNERS_H

#include "server/agent/system/specs.h"
#include "server/model/instances/id_ranges.h"

/* LXD lists the range of a raw.idmap line "both" twice, and the kernel refuses such a map. */
void received_owners__drop_duplicates(struct id_ranges *ids);

/* Records that the files of an instance's volume have `ids`, and gives the volume's directory, its metadata and its
 * templates to the container's root. LXD leaves those to the host's root, whom the confined helpers cannot act as. */
int received_owners__adopt(const struct host *host, const char *folder, const struct id_ranges *ids, struct error *err);

/* Extends the map that a custom volume had on the sender: owners below it count as container IDs, because the sender
 * has not shifted those files. */
void received_owners__add_unshifted(struct id_ranges *ids);

/* Shifts the files of a custom volume to the map `to`. `sender` is the map that they had there, as JSON, or "". It is
 * extended as above. */
int received_owners__shift(struct host *host, const char *folder, const char *sender, const struct id_ranges *to,
                           struct error *err);

#endif
