/* Serves a client's calls for the files of an instance or a custom volume, on the member that holds them. The handlers
 * have threads of their own, and may wait for the client and for the disk. */
#ifndef COVEY_SERVER_SERVICES_TRANSFER_FILE_CALLS_H
#define COVEY_SERVER_SERVICES_TRANSFER_FILE_CALLS_H

#include "covey/v1/image.pb-c.h"
#include "proto/rpc/rpc.h"
#include "server/agent/instance/files.h"

struct file_call {
    struct rpc_call *call;
    struct host_files files;
    /* Fails if a move that has begun might miss a change. NULL for a volume, whose visit excludes moves. */
    int (*check_stays)(struct rpc_call *call, const InstanceSpec *spec, struct error *err);
    /* Makes a change known to the cluster, before it is acknowledged (server/services/volumes/content_change.h). */
    int (*record_change)(const struct file_call *in, struct error *err);
    /* Emits a lifecycle event. `verb` is "retrieved", "pushed" or "deleted", and `context` is a JSON object. */
    void (*emit)(const struct file_call *in, const char *verb, const char *context);
};

int file_call_read(const struct file_call *in, const char *path, bool attributes_only, struct error *err);
/* `first` is the first message, with the fields `path`, `write` and `data`. This receives the others. */
int file_call_write(const struct file_call *in, ProtobufCMessage *first, const Covey__V1__FileAttributes *attributes,
                    struct error *err);
int file_call_delete(const struct file_call *in, const char *path, struct error *err);
/* Runs an SFTP session, after its first message has been received. */
int file_call_serve(const struct file_call *in, struct error *err);

#endif
