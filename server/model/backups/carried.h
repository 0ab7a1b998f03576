/* Where the backup of an instance has its own custom volumes. LXD and Incus ignore both places. */
#ifndef COVEY_SERVER_MODEL_BACKUPS_CARRIED_H
#define COVEY_SERVER_MODEL_BACKUPS_CARRIED_H

/* In index.yaml: the list of the volumes; see server/services/instances/create/carried_volumes.h. */
#define CARRIED_KEY "covey_volumes"
/* Followed by a volume's number in that list, from 1. That directory has what "backup" has in a volume's own backup. */
#define CARRIED_DIRECTORY "backup/covey-volumes/"

enum { CARRIED_VOLUMES_MAX = 256 };

#endif
