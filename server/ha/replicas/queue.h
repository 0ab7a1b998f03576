/* The scheduled replica updates that wait or run. A long update, such as an instance's first, delays no other. On the
 * leader; any thread. */
#ifndef COVEY_SERVER_REPLICAS_QUEUE_H
#define COVEY_SERVER_REPLICAS_QUEUE_H

#include <stdint.h>

enum { /* instead of a minute */
       QUEUE_REPAIR = -1,
       QUEUE_PACED = -2, /* a turn of pace.h, which the queue ends; it gives way to any other request */
};

/* Requests the instance's update for this minute, unless one is already waiting. It begins when the instance's current
 * one has ended. Copies the strings, and does not block. */
void replicas_queue_add(int64_t instance, const char *project, const char *name, int64_t minute);
bool replicas_queue_has(int64_t instance);

/* Before any update's operation runs. The queue recognizes its own request. */
void replicas_queue_note_operation(int64_t instance, const char *request_id, const char *operation);
bool replicas_queue_awaits(int64_t instance, const char *operation);
/* If the queue awaits this operation, it goes on as if that had ended. `is_updated`: a usable replica is current. */
void replicas_queue_release(int64_t instance, const char *operation, bool is_updated);

#endif
