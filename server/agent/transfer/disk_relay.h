/* Copies a disk of a running machine to another member or pool, with MachineStreams.CopyDisk. One thread sends the
 * blocks of the disk's file that the target lacks, and in between the guest's writes, which QEMU's mirror passes to it
 * over NBD. QEMU passes a write on only after the file has it, and the target applies everything in order, so older
 * data never replaces a write. A byte that the guest does not write is constant on both sides until the copy reaches
 * it, so it does not matter when the two sides read it for the comparison. Any thread. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_RELAY_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_RELAY_H

#include "covey/internal/v1/machine_stream.pb-c.h"
#include "proto/rpc/rpc.h"

struct disk_relay;

/* `first` names the disk, says whether the target keeps its contents, and gets the size. Takes `file`, after a failure
 * too. *socket is for QEMU's NBD client, which sees a disk of `guest_size` bytes; the caller closes it after a success.
 * Returns NULL with an error. */
struct disk_relay *disk_relay__open(struct rpc_channel *channel, Covey__Internal__V1__DiskFrame *first, int file,
                                    int64_t guest_size, int *socket, struct error *err);
/* Begins the copy. The mirror must exist by now. */
int disk_relay__start(struct disk_relay *relay, struct error *err);

struct relay_progress {
    int64_t done, total; /* bytes of the file's data; the total is an estimate */
    int64_t position;    /* in the file; it also advances in holes */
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
int disk_relay__receive(struct rpc_call *call, int file, const Covey__Internal__V1__DiskFrame *first,
                        struct error *err);

#endif
