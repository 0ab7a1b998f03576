/* Watching events, also across the loss of a member and the expiry of a token. Blocking, any thread. */
#include "client.h"

#include "proto/core/cleanup.h"

enum { RESUMES_MAX = 4 }; /* in a row, without any message */

struct watch {
    struct covey_client *client;
    const json_t *filter;
    client_event_fn *handle;
    void *ud;
    uint64_t position;
    bool was_confirmed; /* `handle` has received the first message */
    bool has_messages;  /* on the present stream */
};

enum progress { WATCH_CONTINUES, WATCH_REOPENS, WATCH_IS_OVER };

static enum progress take(struct watch *watch, const Covey__V1__Event *event)
{
    const bool is_remote = watch->client->members != NULL;
    const bool is_position = str_empty(event->type);
    const bool had_position = watch->position != 0;
    watch->has_messages = true;
    watch->position = event->number != 0 ? event->number : watch->position;
    /* Only a resumed stream reports its position while no event matches, which a later resumption needs. */
    if (is_remote && is_position && !had_position && watch->position != 0 && !watch->was_confirmed) {
        return WATCH_REOPENS;
    }
    if (is_remote && !is_position) {
        (void)client_can_continue(watch->client); /* a program that only watches learns of new members too */
    }
    if (is_position && watch->was_confirmed) {
        return WATCH_CONTINUES;
    }
    watch->was_confirmed = true;
    return watch->handle(event, watch->ud) ? WATCH_CONTINUES : WATCH_IS_OVER;
}

/* Follows one stream. Returns STATUS_OK unless that has failed. */
static int follow(struct watch *watch, enum progress *progress, struct error *err)
{
    json_t *request = json_deep_copy(watch->filter);
    json_object_set_new(request, "after", json_integer((json_int_t)watch->position));
    struct covey_stream *stream = NULL;
    watch->has_messages = false;
    *progress = WATCH_CONTINUES;
    int status = client_stream_open(watch->client, "Events/Watch", request, -1, &stream, err);
    while (status == STATUS_OK && *progress == WATCH_CONTINUES) {
        ProtobufCMessage *message = NULL;
        status = client_stream_receive(stream, &message, err);
        if (status == STATUS_OK) {
            *progress = take(watch, (const Covey__V1__Event *)message);
        }
    }
    if (status == STATUS_OUT_OF_RANGE && stream != NULL) {
        status = client_stream_status(stream, err);
        if (status == STATUS_OK) {
            status = error_set(err, STATUS_UNAVAILABLE, "the event stream ended");
        }
    }
    covey_stream_free(stream);
    return status;
}

/* Replaces `failure` if a new token cannot be obtained. */
static bool can_resume(const struct watch *watch, struct error *failure)
{
    if (failure->code == STATUS_UNAUTHENTICATED && watch->has_messages) { /* a unary call replaces the token */
        return client_call(watch->client, "Logins/GetIdentity", NULL, NULL, failure) == STATUS_OK;
    }
    const bool has_position = watch->position != 0 || !watch->was_confirmed;
    return client_is_loss(failure) && has_position && client_can_continue(watch->client);
}

int client_watch(struct covey_client *client, const json_t *filter, uint64_t from, client_event_fn *handle, void *ud,
                 struct error *err)
{
    struct watch watch = {.client = client, .filter = filter, .handle = handle, .ud = ud, .position = from};
    enum progress progress = WATCH_CONTINUES;
    for (unsigned resumes = 0; progress != WATCH_IS_OVER;) {
        struct error failure = ERROR_INIT;
        if (follow(&watch, &progress, &failure) == STATUS_OK) {
            continue;
        }
        resumes = watch.has_messages ? 1 : resumes + 1;
        if (resumes > RESUMES_MAX || !can_resume(&watch, &failure)) {
            *err = failure;
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

struct text_handler {
    bool (*handle)(const char *event, uint64_t number, void *ud);
    void *ud;
};

static bool handle_as_text(const Covey__V1__Event *event, void *ud)
{
    const struct text_handler *handler = ud;
    AUTO(buf_free) struct buf text = {0};
    codec_to_json(&event->base, &text);
    return handler->handle(text.data, event->number, handler->ud);
}

int covey_watch(struct covey_client *client, const char *types, const char *project, uint64_t from,
                bool (*fn)(const char *event, uint64_t number, void *ud), void *ud, struct covey_error *err)
{
    struct error failure = ERROR_INIT;
    json_auto_t *filter = json_pack("{s:s*, s:s*}", "type", types, "project", project);
    if (filter == NULL) {
        return covey__result(error_invalid(&failure, "type", "types and project must be UTF-8"), &failure, err);
    }
    struct text_handler handler = {fn, ud};
    return covey__result(client_watch(client, filter, from, handle_as_text, &handler, &failure), &failure, err);
}
