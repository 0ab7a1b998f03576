/* How the copies of a volume and of its snapshots share their data in the pool that receives them. Pure. */
#ifndef COVEY_SERVER_MODEL_COPY_SHARING_H
#define COVEY_SERVER_MODEL_COPY_SHARING_H

enum copy_sharing {
    SHARING_NONE,
    SHARING_SNAPSHOTS, /* each snapshot is a clone of the previous one, with the differences in each path */
    SHARING_CHAIN,     /* so is the volume */
    SHARING_EXTENTS,   /* they share what their sources share */
};

#endif
