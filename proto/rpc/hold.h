/* Combines consecutive responses of this thread into one packet per TLS connection. The thread must not block between
 * holding and releasing. */
#ifndef COVEY_RPC_HOLD_H
#define COVEY_RPC_HOLD_H

enum {
    RPC_HOLD_ANSWERS_MIN = 8,  /* fewer are not worth the system calls */
    RPC_HOLD_ANSWERS_MAX = 32, /* bounds how long the first response waits for the last */
};

void rpc_hold_answers(void);
void rpc_let_answers_go(void); /* does nothing if no response is held */

#endif
