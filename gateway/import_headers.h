/* The headers with which the clients of Incus and LXD change the settings of an imported instance. */
#ifndef COVEY_GATEWAY_IMPORT_HEADERS_H
#define COVEY_GATEWAY_IMPORT_HEADERS_H

#include "request.h"

/* Sets `overrides` if the message is an ImportInstanceRequest and the request has such headers. */
int import_headers_read(struct request *r, ProtobufCMessage *message, struct error *err);

#endif
