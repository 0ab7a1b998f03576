/* One Formation.Session stream, on either side, with a time limit for each message. One thread at a time uses a
 * session; its messages arrive on gRPC's thread. */
#ifndef COVEY_CLI_FORM_SESSION_H
#define COVEY_CLI_FORM_SESSION_H

#include "form.h"

struct session;

/* Takes a new reference to the call. */
struct session *session_create(struct rpc_call *call);
/* Releases the session and the messages that it received. The caller has ended or cancelled the call. */
void session_release(struct session *session);
struct rpc_call *session_call(const struct session *session);
bool session_ended(struct session *session);

/* Sends `body`, which is the message of one field of FormationMessage. A failure shows at the next receive. */
void session_send(struct session *session, const ProtobufCMessage *body);
/* Waits for the next message and returns its body, which must be of this type and lives as long as the session. Returns
 * NULL with UNAVAILABLE if the stream has ended, DEADLINE_EXCEEDED, or INVALID_ARGUMENT for another type. */
void *session_receive(struct session *session, const ProtobufCMessageDescriptor *type, int64_t timeout_ms,
                      struct error *err);

/* Receives covey.internal.v1.FormationNAME, for example SESSION_RECEIVE(session, hello, timeout_ms, err). */
#define SESSION_RECEIVE(session, name, timeout_ms, err)                                                                \
    session_receive(session, &covey__internal__v1__formation_##name##__descriptor, timeout_ms, err)

/* Checks the protocol version and the form of a peer's first message. */
int session_check_hello(const Covey__Internal__V1__FormationHello *hello, struct error *err);

#endif
