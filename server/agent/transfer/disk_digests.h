/* Finds the blocks of a disk that the target of a live move already has, with MachineStreams.DigestDisk. The target
 * sends a digest of each block of its data, in ascending order, and the source compares them with its own blocks. The
 * functions block. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_DIGESTS_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_DIGESTS_H

#include "covey/internal/v1/machine_stream.pb-c.h"
#include "direct_io.h"
#include "proto/rpc/rpc.h"

enum { DISK_BLOCK_BYTES = DIRECT_IO_ALIGNMENT }; /* only the last block of a disk may be shorter */

/* ---- the source; one thread at a time, except for disk_digests__cancel() ---- */

struct disk_digests;

/* `first` names the disk. Returns NULL with an error. */
struct disk_digests *disk_digests__open(struct rpc_channel *channel, const Covey__Internal__V1__DiskFrame *first,
                                        struct error *err);
/* Returns the first range of the target's data that ends after `position`, which never decreases. The target has a hole
 * between the two. After its last data, both ends of the range are INT64_MAX. */
int disk_digests__advance(struct disk_digests *digests, int64_t position, struct byte_range *out, struct error *err);
/* Whether the target has this block, which lies in that range. */
bool disk_digests__match(struct disk_digests *digests, int64_t offset, const uint8_t *block, size_t length);
int64_t disk_digests__received_bytes(const struct disk_digests *digests);
/* These two accept NULL. */
void disk_digests__cancel(struct disk_digests *digests);
void disk_digests__destroy(struct disk_digests *digests);

/* ---- the target ---- */

/* Sends the digests of the borrowed file. */
int disk_digests__serve(struct rpc_call *call, int file, ProtobufCBinaryData key, struct error *err);

#endif
