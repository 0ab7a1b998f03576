/* The volumes that hold a disk to which a guest writes. Pure. */
#ifndef COVEY_SERVER_MODEL_VOLUME_DISKS_H
#define COVEY_SERVER_MODEL_VOLUME_DISKS_H

#include "covey/internal/v1/volume.pb-c.h"

/* The root of a machine, a block volume, or a snapshot of either. */
static inline bool volume_has_disk(const Covey__Internal__V1__VolumeSpec *volume)
{
    return volume->machine || (volume->block && !volume->iso);
}

#endif
