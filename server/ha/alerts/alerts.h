/* Declarations that the files of this directory share. */
#ifndef COVEY_SERVER_HA_ALERTS_ALERTS_H
#define COVEY_SERVER_HA_ALERTS_ALERTS_H

#include "delivery.h"
#include "message.h"
#include "server/services/config/receivers.h"

/* ---- send.c ---- */

enum { ALERT_SEND_MS = 30 * 1000 };

/* Each e-mail address is served separately, so that a refused address does not affect the others. */
struct destination {
    const char *name; /* "RECEIVER ADDRESS" */
    const struct receiver *receiver;
    const char *address;
};
/* Returns their number, which is at most ALERT_DESTINATIONS_MAX. The list lives in the receivers' arena. */
size_t destinations_list(const struct receivers *receivers, struct destination **out);

struct send_failure {
    char reason[ERROR_TEXT_MAX]; /* stable, and without secrets */
    char detail[ERROR_TEXT_MAX]; /* may quote a secret, so it is only for the administrator who sends a test */
    bool refuses_content;
    int64_t retry_after_s;
};
/* Returns whether the receiver has accepted the message, which is NULL for a heartbeat. Blocks for about ALERT_SEND_MS
 * at most. */
bool alert_send(const struct destination *destination, const Covey__V1__AlertMessage *message,
                struct send_failure *failure);
/* The pause after this many failures in a row. */
int64_t alert_retry_ms(unsigned failures, const struct send_failure *failure);
/* alert_message_make() for this member and this moment. */
Covey__V1__AlertMessage *alert_message_here(Covey__V1__Alert **alerts, size_t count, struct arena *arena);

/* ---- queue.c: the tables; on the leader ---- */

enum { ALERT_QUEUE_MAX = 20 }; /* messages for each destination */

struct queue {
    struct destination destination;
    int64_t waited_ms; /* see struct alert_input */
    /* queues_update() sets the rest. */
    bool has_news;
    int64_t head_id;
    Covey__V1__AlertMessage *head; /* the oldest message, or NULL */
};
/* Turns the news into messages, and deletes the rows of other destinations. *next_ms is the time after which that is
 * due again. Also fails if this member has no quorum. Blocks. */
int queues_update(struct queue *queues, size_t count, struct arena *arena, int64_t *next_ms, struct error *err);
/* Deletes a delivered message. Blocks. */
int queue_remove(int64_t id, struct error *err);
/* Counts a receiver's messages, inside a read. */
int queue_count(struct sql *sql, const char *receiver, int64_t *count, struct error *err);

/* ---- delivery.c: the leader's job ---- */

void delivery_register(void); /* at startup */
/* Has the job run soon, and retry all failed destinations. Never blocks. */
void delivery_restart(void);
/* Reports the result of this member's test, if it leads. `failure` is NULL after a success. A failure is a condition
 * until the next success or change of the receiver's keys. Never blocks. */
void delivery_note_test(const struct destination *destination, const struct send_failure *failure);

/* ---- outage.c ---- */

void outage_alerts_start(void); /* at startup, because a member without a leader never begins to serve */

#endif
