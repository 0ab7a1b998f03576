/* What the members report about the disks beneath their pools and state directories. Runs on the leader. */
#ifndef COVEY_SERVER_HEALTH_DISK_SURVEY_H
#define COVEY_SERVER_HEALTH_DISK_SURVEY_H

#include "covey/internal/v1/disks.pb-c.h"
#include "covey/v1/disk_health.rpc.h"

#include "proto/core/core.h"
#include "server/model/advice.h"

struct member_disks {
    uint64_t id;
    const char *name;
    Covey__Internal__V1__InspectDisksRequest request;
    int64_t *pool_ids; /* one for each pool of the request */
    /* One for each pool, and then for the state directory if it was requested. All are incomplete after a failure. */
    Covey__Internal__V1__DiskReport **reports;
    size_t report_count;
    struct error failure;
    const Advice *rescue; /* for a disk without a mirror, whose `fix` then points to its text; may be NULL */
};

struct disk_survey {
    struct arena *arena;
    const char *pool; /* NULL selects all local pools, and the state directories */
    uint64_t member;  /* 0 selects all */
    bool fresh;

    struct member_disks *members; /* the result, by name */
    size_t count;
};

/* Blocks for a few seconds if a member or a disk hangs. */
int disk_survey_take(struct disk_survey *survey, struct error *err);

Api_DiskHealth_GetStoragePoolHealth get_pool_health;

#endif
