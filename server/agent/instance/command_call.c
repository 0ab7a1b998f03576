/* See command_call.h. The callbacks run on gRPC's queue threads and never block. Each holds a reference to the session
 * until its last run. */
#include "command_call.h"

#include "exec_private.h"
#include <stdcountof.h>

static int check_size(int64_t size, const char *field, struct error *err)
{
    return size >= 1 && size <= UINT16_MAX ? STATUS_OK
                                           : error_invalid(err, field, "%s must be from 1 to %d", field, UINT16_MAX);
}

/* Validates the fields that any message may have. */
static int check_input(const Covey__V1__RunCommandRequest *message, struct error *err)
{
    if (message->signal < 0 || message->signal > EXEC_SIGNAL_NUMBER_MAX) {
        return error_invalid(err, "signal", "signal must be from 1 to %d", EXEC_SIGNAL_NUMBER_MAX);
    }
    if (message->terminal != NULL && (check_size(message->terminal->width, "terminal.width", err) != STATUS_OK ||
                                      check_size(message->terminal->height, "terminal.height", err) != STATUS_OK)) {
        return (int)err->code;
    }
    return STATUS_OK;
}

/* Returns the name of a field that is set although only the first message may have it, or NULL. */
static const char *find_start_field(const Covey__V1__RunCommandRequest *message)
{
    const struct {
        const char *name;
        bool set;
    } fields[] = {{"name", !str_empty(message->name)}, {"project", !str_empty(message->project)},
                  {"command", message->n_command > 0}, {"environment", message->n_environment > 0},
                  {"user", message->user != 0},        {"group", message->group != 0},
                  {"cwd", !str_empty(message->cwd)}};
    for (size_t i = 0; i < countof(fields); i++) {
        if (fields[i].set) {
            return fields[i].name;
        }
    }
    return NULL;
}

static int check_later_message(struct exec_session *session, const Covey__V1__RunCommandRequest *message,
                               struct error *err)
{
    const char *field = find_start_field(message);
    if (field != NULL) {
        return error_invalid(err, field, "%s is allowed only in the first message", field);
    }
    if (message->terminal != NULL && !session->interactive) {
        return error_invalid(err, "terminal",
                             "terminal cannot be resized, because the command was started without one");
    }
    pthread_mutex_lock(&session->lock);
    const bool closed = session->in_end;
    pthread_mutex_unlock(&session->lock);
    if (closed && message->stdin.len > 0) {
        return error_invalid(err, "stdin", "stdin is not allowed after close_stdin");
    }
    return check_input(message, err);
}

/* Hands the message to the session's thread. Returns whether there is space for another. */
static bool queue_input(struct exec_session *session, const Covey__V1__RunCommandRequest *message, bool resizes)
{
    bool has_space = true;
    pthread_mutex_lock(&session->lock);
    if (!session->call_ended && !session->cancelled) {
        if (message->stdin.len > 0) {
            buf_add(&session->in, message->stdin.data, message->stdin.len);
        }
        session->in_promised = session->in_promised || message->explicit_end;
        session->in_end = session->in_end || message->close_stdin;
        if (resizes) {
            session->width = (int)message->terminal->width;
            session->height = (int)message->terminal->height;
        }
        if (message->signal != 0 && session->signal_count < EXEC_SIGNALS_MAX) { /* reading pauses long before */
            session->signals[session->signal_count++] = (int)message->signal;
        }
        has_space = session->in.len < EXEC_STDIN_QUEUE_MAX && session->signal_count < EXEC_SIGNALS_MAX / 2;
        session->in_paused = !has_space;
    }
    pthread_mutex_unlock(&session->lock);
    exec__ring(session);
    return has_space;
}

/* Sets one of the session's flags for its thread. */
static void raise_flag(struct exec_session *session, bool *flag)
{
    pthread_mutex_lock(&session->lock);
    *flag = true;
    pthread_mutex_unlock(&session->lock);
    exec__ring(session);
}

static bool is_broken_off(struct exec_session *session, const struct rpc_call *call)
{
    pthread_mutex_lock(&session->lock);
    const bool lacks_end = session->in_promised && !session->in_end;
    pthread_mutex_unlock(&session->lock);
    return lacks_end || rpc_call_cancelled(call);
}

static bool on_message(struct rpc_call *call, const ProtobufCMessage *message, void *ud)
{
    struct exec_session *session = ud;
    const Covey__V1__RunCommandRequest *request = (const Covey__V1__RunCommandRequest *)message;
    struct error err = ERROR_INIT;
    if (request == NULL) {
        /* The command must not take input that broke off for the whole. */
        raise_flag(session, is_broken_off(session, call) ? &session->cancelled : &session->in_end);
        exec__unref(session);
        return false;
    }
    if (check_later_message(session, request, &err) != STATUS_OK) {
        rpc_finish(call, NULL, (int)err.code, &err);
        raise_flag(session, &session->cancelled);
        return true;
    }
    return queue_input(session, request, request->terminal != NULL);
}

static void on_done(struct rpc_call *call, void *ud)
{
    struct exec_session *session = ud;
    raise_flag(session, &session->cancelled);
    rpc_read_resume(call); /* lets on_message() run for the last time */
    exec__unref(session);
}

int host_run_command(struct host *host, struct rpc_call *call, const Covey__Internal__V1__ExecRequest *command,
                     const Covey__V1__RunCommandRequest *first, struct error *err)
{
    if (check_input(first, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct exec_session *session = exec__begin_call(host, call, command, err);
    if (session == NULL) {
        return (int)err->code;
    }
    (void)queue_input(session, first, false); /* one more message is read even if the queue is full */
    atomic_fetch_add(&session->refs, 1);
    rpc_on_message(call, on_message, session);
    rpc_call_on_done(call, on_done, session);
    return STATUS_OK;
}

int command_call__send(struct exec_session *session, int stream, const void *data, size_t len)
{
    Covey__V1__RunCommandResponse response = COVEY__V1__RUN_COMMAND_RESPONSE__INIT;
    if (len == 0) { /* the exit status marks the end of both outputs */
        return STATUS_OK;
    }
    ProtobufCBinaryData *output = stream == EXEC_STDERR ? &response.stderr : &response.stdout;
    *output = (ProtobufCBinaryData){.len = len, .data = (uint8_t *)data};
    return rpc_try_send(session->call, &response.base, ERROR_IGNORED);
}

void command_call__finish(struct exec_session *session)
{
    Covey__V1__RunCommandResponse response = COVEY__V1__RUN_COMMAND_RESPONSE__INIT;
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&session->lock);
    const bool ended = session->call_ended, cancelled = session->cancelled;
    session->call_ended = true;
    pthread_mutex_unlock(&session->lock);
    if (ended) {
        return;
    }
    if (cancelled) {
        rpc_finish(session->call, NULL, error_set(&err, STATUS_CANCELLED, "The command was cancelled"), &err);
    } else if (session->bad_cwd) {
        rpc_finish(session->call, NULL, error_invalid(&err, "cwd", "%s", session->error), &err);
    } else if (session->result < 0) {
        rpc_finish(session->call, NULL, error_set(&err, STATUS_FAILED_PRECONDITION, "%s", session->error), &err);
    } else {
        response._exit_status_case = COVEY__V1__RUN_COMMAND_RESPONSE___EXIT_STATUS_EXIT_STATUS;
        response.exit_status = session->result;
        response.error = session->error;
        rpc_finish(session->call, &response.base, STATUS_OK, NULL);
    }
    rpc_read_resume(session->call);
}
