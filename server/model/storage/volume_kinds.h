/* Volumes that hosts have in addition to those of covey.internal.v1.VolumeKind. */
#ifndef COVEY_SERVER_MODEL_VOLUME_KINDS_H
#define COVEY_SERVER_MODEL_VOLUME_KINDS_H

enum { VOLUME_IMAGE = 3 }; /* an unpacked image that instances are cloned from; its ID is the fingerprint */

/* With the ID of a volume that was pulled with `keep_base`, this is the ID of the snapshot with its base. Hosts do
 * not list it. Deleting it frees the base of a volume that stays, but receives no further updates. */
#define VOLUME_BASE_PREFIX "base-"
/* With the ID of a machine's root or a block volume: the state of its disk that its last backup has read. */
#define VOLUME_BACKUP_BASE_PREFIX "backup-"

#endif
