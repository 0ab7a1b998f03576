/* The client may be newer than the server, as during an upgrade. A server ignores the fields that it does not know, so
 * the requests for which that gives a different result are refused here. The API definition lists them. */
#ifndef COVEY_CLIENT_LIB_SERVER_VERSION_H
#define COVEY_CLIENT_LIB_SERVER_VERSION_H

#include "client.h"

/* Accepts NULL. Asks the server, and so blocks, only if the request sets such a field. */
int server_version_check(struct covey_client *client, const struct method *method, const ProtobufCMessage *request,
                         struct arena *arena, struct error *err);

#endif
