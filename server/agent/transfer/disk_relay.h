/* Copies a disk of a running machine to another member, with MachineStreams.CopyDisk. One thread sends the data of the
 * disk's file, and in between the guest's writes, which QEMU's mirror passes to it over NBD. QEMU passes a write on
 * only after the file has it, and the target applies everything in order, so older data never replaces a write. Any
 * thread. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_RELAY_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_RELAY_H

#include "covey/internal/v1/machine_stream.pb-c.h"
#include "proto/rpc/rpc.h"

struct disk_relay;

/* `first` names the disk, and gets its size. Takes `file`, after a failure too. *socket is for QEMU's NBD client, which
 * sees a disk of `guest_size` bytes; the caller closes it after a success. Returns NULL with an error. */
struct disk_relay *disk_relay__open(struct rpc_channel *channel, Covey__Internal__V1__DiskFrame *first, int file,
                                    int64_t guest_size, int *socket, struct error *err);
/* Begins the copy. The mirror must exist by now. */
int disk_relay__start(struct disk_relay *relay, struct error *err);

struct relay_progress {
    int64_t sent, total; /* bytes of the file's data; the total is an estimate */
    bool copied;         /* only the guest's writes remain */
};
/* Adds to the numbers in *sum, and clears its flag unless this disk is copied. Fails if the relay has failed. */
int disk_relay__look(struct disk_relay *relay, struct relay_progress *sum, struct error *err);
/* Once the mirror has ended: lets the target flush the disk. Does not wait. */
void disk_relay__finish(struct disk_relay *relay);
/* Waits until the target has the whole disk on stable storage. */
int disk_relay__await(struct disk_relay *relay, int64_t timeout_ms, struct error *err);
/* Cancels the copy. The mirror then fails at the next write, which the guest does not notice. */
void disk_relay__destroy(struct disk_relay *relay);

/* On the target, after the first frame: makes the borrowed file equal to the source's. Blocks. */
int disk_relay__receive(struct rpc_call *call, int file, int64_t size, struct error *err);

#endif
