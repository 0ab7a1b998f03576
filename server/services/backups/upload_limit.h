/* Bounds the files that the imports of a project upload to this member at one time, by what is left of its strict disk
 * quota (server/core/base/disk_usage.h). */
#ifndef COVEY_SERVER_BACKUPS_UPLOAD_LIMIT_H
#define COVEY_SERVER_BACKUPS_UPLOAD_LIMIT_H

#include "backups.h"

struct upload_limit {
    struct upload_limit *next;
    const char *project;
    int64_t left; /* of the quota when the upload began, or QUOTA_NONE */
    int64_t received;
};

/* `request` is the import's first message. Asks the leader, and blocks. Call upload_limit_end() after a failure too. */
int upload_limit_begin(struct rpc_call *call, const ProtobufCMessage *request, struct upload_limit *out,
                       struct error *err);
/* Call this before the bytes are written. */
int upload_limit_add(struct upload_limit *limit, size_t bytes, struct error *err);
void upload_limit_end(struct upload_limit *limit); /* takes a zeroed one */

Internal_Backups_GetUploadLimit get_upload_limit; /* on the leader */

#endif
