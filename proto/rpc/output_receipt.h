/* The clients of LXD take a command's output for complete if its operation has succeeded. That operation must therefore
 * not end while the output waits in a member's memory. The gateway and the command's agent exchange this text, as the
 * `control` of a StreamFrame:
 *
 * 1. The gateway's first frame offers a receipt.
 * 2. The agent asks for the receipt in the frame that ends the standard output or error.
 * 3. The gateway sends it when everything is in the client's own socket buffer, or has been read.
 *
 * lxc and incus always read while they wait. Another program may read only after the operation has ended, which works
 * as long as the output fits into the members' buffers. Its gateway therefore offers OUTPUT_RECEIPT_BRIEF in step 1,
 * and the agent waits only for a short time.
 *
 * In the other direction, these clients may end their input by closing the socket, which must not look like the loss of
 * the gateway's member. An agent that has got the offer therefore sets `explicit_end` in its first frame. The gateway
 * then sends `end` when the client has closed the socket and all of its data has been passed on. An output that
 * breaks with neither a receipt nor an `end` was thus lost with the gateway, and fails the operation. */
#ifndef COVEY_PROTO_RPC_OUTPUT_RECEIPT_H
#define COVEY_PROTO_RPC_OUTPUT_RECEIPT_H

#define OUTPUT_RECEIPT "{\"command\":\"receipt\"}"
#define OUTPUT_RECEIPT_BRIEF "{\"command\":\"receipt\",\"brief\":true}"

#endif
