/* Composes messages, and renders them for each type of receiver. Pure; results live in the arena. */
#ifndef COVEY_SERVER_HA_ALERTS_MESSAGE_H
#define COVEY_SERVER_HA_ALERTS_MESSAGE_H

#include "covey/v1/alert.pb-c.h"
#include "server/model/keys/alert_rules.h"

#define ALERT_BEGAN "began"
#define ALERT_PASSED "passed"
#define ALERT_ENDED "ended"
#define ALERT_TEST "test"

enum {
    ALERT_LINE_BYTES_MAX = 1500,
    ALERT_CHAT_BYTES_MAX = 4000,    /* ntfy turns 4096 bytes into an attachment, and Slack splits a longer message */
    ALERT_DISCORD_BYTES_MAX = 2000, /* Discord refuses a longer text */
};

/* Returns the text as one line of valid UTF-8 without control characters. An ellipsis replaces an excessive rest. */
char *alert_line(const char *text, struct arena *arena);
/* The incident's title as the subject of its messages. */
char *alert_subject(const Covey__V1__Incident *incident, struct arena *arena);
/* Orders alerts by their urgency. */
int alert_compare(const Covey__V1__Alert *a, const Covey__V1__Alert *b);

struct alert_origin {
    const char *cluster, *member;
    int64_t now_ns;
};
/* Borrows the alerts, which must be ordered, and whose texts must come from alert_line(). `count` is at least 1. */
Covey__V1__AlertMessage *alert_message_make(const struct alert_origin *origin, Covey__V1__Alert **alerts, size_t count,
                                            struct arena *arena);

/* Copies the incidents of the message's alerts into it, without their lists of conditions, and makes the first one its
 * subject. */
void alert_message_add_incidents(Covey__V1__AlertMessage *message, const Covey__V1__Incident *const *incidents,
                                 size_t count, struct arena *arena);

/* For a subject that is no longer true: adds the time at which it was. */
void alert_message_date_subject(Covey__V1__AlertMessage *message, struct arena *arena);

enum { ALERT_HEADERS_MAX = 4 };
struct alert_payload {
    const char *body;                       /* an e-mail includes its headers */
    const char *headers[ALERT_HEADERS_MAX]; /* for HTTP; unused ones are NULL */
};
/* `address` is that of an e-mail. `manual` precedes each link into the manual. A message without alerts
 * says that the receiver has refused them. */
struct alert_payload alert_render(const Covey__V1__AlertMessage *message, const struct receiver *receiver,
                                  const char *address, const char *manual, struct arena *arena);

#endif
