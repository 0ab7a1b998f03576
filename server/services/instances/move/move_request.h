/* The stored request of a move or a rename. Pure. */
#ifndef COVEY_SERVER_INSTANCES_MOVE_REQUEST_H
#define COVEY_SERVER_INSTANCES_MOVE_REQUEST_H

#include "destination.h"

typedef Covey__Internal__V1__MoveRequest MoveRequest;

/* Whether the placement rules choose the new member. */
bool move_request_needs_placement(const MoveRequest *request);
/* Whether the request names a member, or needs a placement. */
bool move_request_leaves_member(const MoveRequest *request);
/* False for a plain rename. */
bool move_request_moves(const MoveRequest *request);
/* The result borrows from the request. */
struct destination move_request_destination(const MoveRequest *request);

/* Reads what this or an earlier version has stored. *out borrows from `stored`. */
int move_request_decode(const MoveRequest *stored, MoveRequest *out, struct error *err);

#endif
