/* See message.h. */
#include "message.h"

#include "proto/core/text_line.h"
#include "proto/core/time_text.h"
#include "proto/rpc/codec.h"
#include "server/core/base/timestamp.h"
#include "server/model/advice.h"

#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

#define ZERO_WIDTH_SPACE "\xe2\x80\x8b"
#define ELLIPSIS "\xe2\x80\xa6"

enum {
    UTF8_BYTES_MAX = 4,
    SUBJECT_MEMBER_BYTES_MAX = 100,
    SUBJECT_SHARE = 8, /* a subject takes at most this fraction of a message to Slack */
    MAIL_BYTES_MAX = 100 << 10,
    MAIL_ALERTS_PER_KIND = 50,
    CHAT_ALERTS_PER_KIND = 3,
    FOOTER_BYTES_MAX = 200,
    MAIL_COLUMNS = 76,
    ENCODED_WORD_BYTES = 39, /* "Subject: " and one encoded word fit into a line */
    TIME_BYTES = 64,
};

static char *take_text(struct buf *text, struct arena *arena)
{
    char *copy = arena_strdup(arena, text->len > 0 ? text->data : "");
    buf_free(text);
    return copy;
}

/* Returns 0 for an invalid sequence. */
static size_t character_length(const char *text)
{
    for (size_t length = 1; length <= UTF8_BYTES_MAX && text[length - 1] != '\0'; length++) {
        if (utf8_valid(text, length)) {
            return length;
        }
    }
    return 0;
}

static char *shorten_line(const char *text, size_t bytes_max, struct arena *arena)
{
    struct buf line = {0};
    while (*text != '\0' && line.len < bytes_max) {
        const size_t length = character_length(text);
        if (length == 0 || text_control_length(text) > 0) {
            buf_puts(&line, length == 0 ? "?" : " ");
        } else {
            buf_add(&line, text, length);
        }
        text += length > 0 ? length : 1;
    }
    buf_puts(&line, *text != '\0' ? ELLIPSIS : "");
    return take_text(&line, arena);
}

char *alert_line(const char *text, struct arena *arena)
{
    return shorten_line(text, ALERT_LINE_BYTES_MAX, arena);
}

char *alert_subject(const Covey__V1__Incident *incident, struct arena *arena)
{
    return shorten_line(incident->title, SUBJECT_MEMBER_BYTES_MAX + SUBJECT_MEMBER_BYTES_MAX, arena);
}

/* ---- composing ---- */

static int state_rank(const Covey__V1__Alert *alert)
{
    return str_eq(alert->state, ALERT_BEGAN) ? 0 : str_eq(alert->state, ALERT_PASSED) ? 1 : 2;
}

static int severity_rank(const Covey__V1__Alert *alert)
{
    return str_eq(alert->severity, "high") ? 0 : str_eq(alert->severity, "moderate") ? 1 : 2;
}

static int first_difference(const int *orders, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (orders[i] != 0) {
            return orders[i];
        }
    }
    return 0;
}

/* Equal for the alerts under one heading: those of an incident that is over, or else of one kind. An offline member
 * comes before its effects. */
static int compare_kinds(const Covey__V1__Alert *a, const Covey__V1__Alert *b)
{
    const char *member = condition_kind(WARNING_OFFLINE_MEMBER)->check;
    const int states = state_rank(a) - state_rank(b), incidents = strcmp(b->former_incident, a->former_incident);
    if (states != 0 || incidents != 0 || !str_empty(a->former_incident)) {
        return states != 0 ? states : incidents;
    }
    const int orders[] = {severity_rank(a) - severity_rank(b), str_eq(b->check, member) - str_eq(a->check, member),
                          a->effect - b->effect, strcmp(a->type, b->type)};
    return first_difference(orders, countof(orders));
}

int alert_compare(const Covey__V1__Alert *a, const Covey__V1__Alert *b)
{
    const char *member = condition_kind(WARNING_OFFLINE_MEMBER)->check;
    const int orders[] = {compare_kinds(a, b), a->effect - b->effect,
                          str_eq(b->check, member) - str_eq(a->check, member), strcmp(a->location, b->location),
                          strcmp(a->description, b->description)};
    return first_difference(orders, countof(orders));
}

static const char *severity_label(const char *severity)
{
    static const char *const labels[] = {
        [WARNING_LOW] = "Low", [WARNING_MODERATE] = "Moderate", [WARNING_HIGH] = "High"};
    return labels[warning_severity_of_name(severity)];
}

static const char *heading(const Covey__V1__Alert *alert, struct arena *arena)
{
    const char *label = str_eq(alert->state, ALERT_BEGAN)    ? severity_label(alert->severity)
                        : str_eq(alert->state, ALERT_PASSED) ? "Began and ended"
                        : str_eq(alert->state, ALERT_ENDED)  ? "Ended"
                                                             : "Test";
    return arena_printf(arena, "%s: %s", label, str_empty(alert->subject) ? alert->type : alert->subject);
}

/* Counts an incident that is over once, and those that last not at all. */
static size_t count_entries(Covey__V1__Alert *const *alerts, size_t count)
{
    size_t entries = 0;
    for (size_t i = 0; i < count; i++) {
        entries += str_empty(alerts[i]->incident) &&
                   (i == 0 || str_empty(alerts[i]->former_incident) || compare_kinds(alerts[i - 1], alerts[i]) != 0);
    }
    return entries;
}

static const char *count_others(size_t entries, struct arena *arena)
{
    return entries > 1 ? arena_printf(arena, ", and %zu more", entries - 1) : "";
}

Covey__V1__AlertMessage *alert_message_make(const struct alert_origin *origin, Covey__V1__Alert **alerts, size_t count,
                                            struct arena *arena)
{
    Covey__V1__AlertMessage *message = arena_alloc(arena, sizeof *message);
    const char *location =
        str_empty(alerts[0]->subject) ? shorten_line(alerts[0]->location, SUBJECT_MEMBER_BYTES_MAX, arena) : "";
    char id[37];
    covey_assert(count > 0);
    covey__v1__alert_message__init(message);
    uuid_new(id);
    message->id = arena_strdup(arena, id);
    message->cluster = alert_line(origin->cluster, arena);
    message->sender = shorten_line(origin->member, SUBJECT_MEMBER_BYTES_MAX, arena);
    message->created_at = timestamp_make(origin->now_ns, arena);
    message->subject = arena_printf(arena, "[%s] %s%s%s", message->cluster, heading(alerts[0], arena),
                                    *location != '\0' ? arena_printf(arena, " (%s)", location) : "",
                                    count_others(count_entries(alerts, count), arena));
    message->alerts = alerts;
    message->n_alerts = count;
    return message;
}

static Covey__V1__IncidentFact **copy_facts(Covey__V1__IncidentFact *const *facts, size_t count, struct arena *arena)
{
    Covey__V1__IncidentFact **copies = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        copies[i] = arena_memdup(arena, facts[i], sizeof *facts[i]);
        copies[i]->text = alert_line(facts[i]->text, arena);
        copies[i]->entity_url = alert_line(facts[i]->entity_url, arena);
    }
    return copies;
}

static char **copy_lines(char *const *texts, size_t count, struct arena *arena)
{
    char **copies = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        copies[i] = alert_line(texts[i], arena);
    }
    return copies;
}

static Covey__V1__Incident *copy_incident(const Covey__V1__Incident *incident, struct arena *arena)
{
    Covey__V1__Incident *copy = arena_memdup(arena, incident, sizeof *copy);
    copy->n_problems = copy->n_warnings = 0;
    copy->summary = alert_line(incident->summary, arena);
    copy->affected = copy_lines(incident->affected, incident->n_affected, arena);
    copy->entity_url = alert_line(incident->entity_url, arena);
    copy->members = copy_lines(incident->members, incident->n_members, arena);
    copy->failed = copy_facts(incident->failed, incident->n_failed, arena);
    copy->lost = copy_facts(incident->lost, incident->n_lost, arena);
    copy->done = copy_facts(incident->done, incident->n_done, arena);
    copy->effects = copy_facts(incident->effects, incident->n_effects, arena);
    copy->next = copy_lines(incident->next, incident->n_next, arena);
    copy->steps = arena_alloc(arena, (incident->n_steps + 1) * sizeof(void *));
    for (size_t i = 0; i < incident->n_steps; i++) {
        copy->steps[i] = arena_memdup(arena, incident->steps[i], sizeof *incident->steps[i]);
        copy->steps[i]->text = alert_line(incident->steps[i]->text, arena);
        copy->steps[i]->entity_url = alert_line(incident->steps[i]->entity_url, arena);
        copy->steps[i]->location = alert_line(incident->steps[i]->location, arena);
    }
    return copy;
}

void alert_message_add_incidents(Covey__V1__AlertMessage *message, const Covey__V1__Incident *const *incidents,
                                 size_t count, struct arena *arena)
{
    message->incidents = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        message->incidents[i] = copy_incident(incidents[i], arena);
        message->incidents[i]->title = alert_subject(incidents[i], arena);
    }
    message->n_incidents = count;
    if (count > 0) {
        const Covey__V1__Incident *first = message->incidents[0];
        message->subject =
            arena_printf(arena, "[%s] %s: %s%s", message->cluster, severity_label(first->severity), first->title,
                         count_others(count + count_entries(message->alerts, message->n_alerts), arena));
    }
}

/* ---- text ---- */

static const char *format_time(const Google__Protobuf__Timestamp *time, struct arena *arena)
{
    char text[TIME_TEXT_SIZE];
    return arena_strdup(arena, time_text_utc(time != NULL ? time->seconds : 0, text));
}

void alert_message_date_subject(Covey__V1__AlertMessage *message, struct arena *arena)
{
    const Google__Protobuf__Timestamp *time =
        message->n_incidents > 0 ? message->created_at : message->alerts[0]->changed_at;
    message->subject = arena_printf(arena, "%s (as of %s)", message->subject, format_time(time, arena));
}

/* The daemon keeps the C locale, so the names of days and months are those of RFC 5322. */
static const char *format_mail_date(const Google__Protobuf__Timestamp *time, struct arena *arena)
{
    const time_t seconds = time != NULL ? time->seconds : 0;
    struct tm parts = {0};
    char text[TIME_BYTES] = "";
    gmtime_r(&seconds, &parts);
    strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S +0000", &parts);
    return arena_strdup(arena, text);
}

struct style {
    size_t bytes_max, alerts_per_kind;
    bool is_slack;
    const char *manual; /* precedes each link */
};

/* Slack reads <…> as a link or a mention. Compatible services also read @name, and would end the code block at ```. */
static const char *escape_slack(const char *text, struct arena *arena)
{
    struct buf out = {0};
    for (const char *at = text; *at != '\0'; at++) {
        if (*at == '&' || *at == '<' || *at == '>') {
            buf_puts(&out, *at == '&' ? "&amp;" : *at == '<' ? "&lt;" : "&gt;");
        } else {
            buf_add(&out, at, 1);
            buf_puts(&out, *at == '@' || *at == '`' ? ZERO_WIDTH_SPACE : "");
        }
    }
    return take_text(&out, arena);
}

/* `previous` is the alert before it under the same heading, or NULL. */
static const char *render_alert(const Covey__V1__Alert *alert, const Covey__V1__Alert *previous,
                                const struct style *style, struct arena *arena)
{
    struct buf text = {0};
    if (previous == NULL) {
        buf_printf(&text, "%s, %s\n", heading(alert, arena), format_time(alert->changed_at, arena));
    }
    buf_printf(&text, "- %s%s%s\n", alert->location, *alert->location != '\0' ? ": " : "", alert->description);
    if (*alert->note != '\0') {
        buf_printf(&text, "  %s\n", alert->note);
    }
    if (*alert->fix != '\0' && !str_eq(alert->state, ALERT_ENDED)) {
        buf_printf(&text, "  Fix: %s\n",
                   previous != NULL && str_eq(previous->fix, alert->fix) ? "As above." : alert->fix);
    }
    if (previous == NULL && str_eq(alert->state, ALERT_BEGAN)) {
        buf_printf(&text, "  Manual: %s%s\n", style->manual,
                   condition_manual(condition_kind_of_check(alert->check), arena));
    }
    return take_text(&text, arena);
}

static void add_facts(struct buf *text, const char *label, Covey__V1__IncidentFact *const *facts, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        buf_printf(text, "%s%s\n", label, facts[i]->text);
    }
}

static void add_steps(struct buf *text, const Covey__V1__Incident *incident, size_t first, size_t end)
{
    for (size_t i = first; i < end; i++) {
        buf_printf(text, "  %s%s\n",
                   incident->steps[i]->destructive ? LAST_RESORT_LABEL : "Fix: ", incident->steps[i]->text);
    }
}

/* One sentence and the next step come first, also because a chat cuts a long incident short. A message that version 0.4
 * has queued has neither a summary nor a link. */
static const char *render_incident(const Covey__V1__AlertMessage *message, const Covey__V1__Incident *incident,
                                   const struct style *style, struct arena *arena)
{
    struct buf text = {0};
    const char *note = "", *summary = str_empty(incident->summary) ? incident->failed[0]->text : incident->summary;
    const size_t first_steps = incident->n_steps > 0 && !incident->steps[0]->destructive;
    const size_t said = str_eq(summary, incident->failed[0]->text);
    for (size_t i = 0; i < message->n_alerts && *note == '\0'; i++) {
        note = str_eq(message->alerts[i]->incident, incident->id) ? message->alerts[i]->note : "";
    }
    buf_printf(&text, "%s: %s, %s\n- %s\n", severity_label(incident->severity), incident->title,
               format_time(incident->began_at != NULL ? incident->began_at : message->created_at, arena), summary);
    if (*note != '\0') {
        buf_printf(&text, "  %s\n", note);
    }
    add_steps(&text, incident, 0, first_steps);
    buf_puts(&text, incident->needs_action ? "" : "  No action is needed.\n");
    if (!str_empty(incident->manual)) {
        buf_printf(&text, "  Manual: %s%s\n", style->manual, incident->manual);
    }
    add_facts(&text, "  Lost: ", incident->lost, incident->n_lost);
    add_facts(&text, "  Failed: ", incident->failed + said, incident->n_failed - said);
    add_facts(&text, "  Done: ", incident->done, incident->n_done);
    add_facts(&text, "  Effect: ", incident->effects, incident->n_effects);
    for (size_t i = 0; i < incident->n_next; i++) {
        buf_printf(&text, "  Next: %s\n", incident->next[i]);
    }
    add_steps(&text, incident, first_steps, incident->n_steps);
    return take_text(&text, arena);
}

struct page {
    const struct style *style;
    struct arena *arena;
    struct buf text;
    size_t omitted;
    bool is_cut; /* the first entry is incomplete */
};

/* Returns whether the entry is shown. The first one always is, although perhaps only in part. */
static bool add_entry(struct page *page, const char *entry, bool begins_paragraph)
{
    const size_t space = page->style->bytes_max - FOOTER_BYTES_MAX;
    entry = page->style->is_slack ? escape_slack(entry, page->arena) : entry;
    size_t length = strlen(entry);
    if (page->text.len + length <= space) {
        buf_printf(&page->text, "%s%s", begins_paragraph && page->text.len > 0 ? "\n" : "", entry);
        return true;
    }
    if (page->text.len > 0) {
        page->omitted++;
        return false;
    }
    /* A command that is cut between two words could be another command, so a whole line goes if possible. */
    const char *end = memrchr(entry, '\n', space);
    length = end != NULL && end != strchr(entry, '\n') ? (size_t)(end - entry) + 1 : space;
    while (((unsigned char)entry[length] & 0xc0) == 0x80) {
        length--;
    }
    buf_add(&page->text, entry, length);
    buf_puts(&page->text, ELLIPSIS "\n");
    page->is_cut = true;
    return true;
}

static void add_incidents(struct page *page, const Covey__V1__AlertMessage *message)
{
    for (size_t i = 0; i < message->n_incidents; i++) {
        size_t earlier = 0; /* of the same kind */
        for (size_t j = 0; j < i; j++) {
            earlier += str_eq(message->incidents[j]->check, message->incidents[i]->check);
        }
        if (earlier < page->style->alerts_per_kind) {
            add_entry(page, render_incident(message, message->incidents[i], page->style, page->arena), true);
        } else {
            page->omitted++;
        }
    }
}

/* Those without an incident: ends, tests, and the reports of a member without a leader. */
static void add_other_alerts(struct page *page, const Covey__V1__AlertMessage *message)
{
    size_t position = 0; /* under the heading */
    const Covey__V1__Alert *previous = NULL;
    for (size_t i = 0; i < message->n_alerts; i++) {
        const Covey__V1__Alert *alert = message->alerts[i];
        if (!str_empty(alert->incident)) {
            continue;
        }
        if (previous != NULL && compare_kinds(previous, alert) != 0) {
            previous = NULL;
            position = 0;
        }
        if (previous != NULL && !str_empty(alert->former_incident)) {
            continue; /* the cause stands for its incident */
        }
        if (position >= page->style->alerts_per_kind) {
            page->omitted++;
        } else if (add_entry(page, render_alert(alert, previous, page->style, page->arena), previous == NULL)) {
            previous = alert;
            position++;
        }
    }
}

static const char *render_text(const Covey__V1__AlertMessage *message, const struct style *style, struct arena *arena)
{
    struct page page = {style, arena};
    add_incidents(&page, message);
    add_other_alerts(&page, message);
    if (message->n_alerts == 0) {
        buf_puts(&page.text, "The receiver has refused the complete message. Run \"covey warning list --all\".\n");
    } else if (page.omitted > 0) {
        buf_printf(&page.text, "\n%zu more not shown. Run \"covey doctor\" and \"covey warning list --all\".\n",
                   page.omitted);
    } else if (page.is_cut) {
        buf_puts(&page.text, "\nThe rest is not shown. Run \"covey doctor\".\n");
    }
    return take_text(&page.text, arena);
}

/* ---- e-mail and ntfy ---- */

/* Returns the line itself if it is plain, and otherwise encoded words (RFC 2047) with `separator` between them. */
static const char *encode_header(const char *line, const char *separator, struct arena *arena)
{
    bool is_plain = strstr(line, "=?") == NULL;
    for (const char *at = line; *at != '\0'; at++) {
        is_plain = is_plain && *at >= ' ' && *at <= '~';
    }
    if (is_plain) {
        return line;
    }
    struct buf words = {0};
    for (const char *at = line; *at != '\0';) {
        size_t length = strnlen(at, ENCODED_WORD_BYTES);
        while (length > 1 && ((unsigned char)at[length] & 0xc0) == 0x80) { /* a word has only whole characters */
            length--;
        }
        buf_printf(&words, "%s=?UTF-8?B?", words.len > 0 ? separator : "");
        buf_base64(&words, at, length);
        buf_puts(&words, "?=");
        at += length;
    }
    return take_text(&words, arena);
}

/* Quoted-printable passes every server, whatever the characters and the length of the lines. libcurl encodes only
 * the parts of a multipart message. */
static void append_quoted_printable(struct buf *out, const char *text)
{
    size_t column = 0;
    for (const unsigned char *at = (const unsigned char *)text; *at != '\0'; at++) {
        if (*at == '\n') {
            buf_puts(out, "\r\n");
            column = 0;
            continue;
        }
        const bool is_literal = (*at > ' ' && *at <= '~' && *at != '=') || (*at == ' ' && at[1] != '\n');
        const size_t width = is_literal ? 1 : strlen("=00");
        if (column + width >= MAIL_COLUMNS) {
            buf_puts(out, "=\r\n");
            column = 0;
        }
        if (is_literal) {
            buf_add(out, at, 1);
        } else {
            buf_printf(out, "=%02X", *at);
        }
        column += width;
    }
}

static const char *render_mail(const Covey__V1__AlertMessage *message, const char *from, const char *to,
                               const char *manual, struct arena *arena)
{
    const struct style style = {MAIL_BYTES_MAX, MAIL_ALERTS_PER_KIND, false, manual};
    struct buf mail = {0};
    buf_printf(&mail,
               "Date: %s\r\nFrom: covey <%s>\r\nTo: %s\r\nMessage-ID: <%s%s>\r\nSubject: %s\r\n"
               "Auto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n"
               "Content-Transfer-Encoding: quoted-printable\r\n\r\n",
               format_mail_date(message->created_at, arena), from, to, message->id, strchr(from, '@'),
               encode_header(message->subject, "\r\n ", arena));
    append_quoted_printable(
        &mail, arena_printf(arena, "%s\nSent by %s.\n", render_text(message, &style, arena), message->sender));
    return take_text(&mail, arena);
}

static struct alert_payload render_ntfy(const Covey__V1__AlertMessage *message, const char *manual, struct arena *arena)
{
    const struct style style = {ALERT_CHAT_BYTES_MAX, CHAT_ALERTS_PER_KIND, false, manual};
    static const char *const priorities[] = {"Priority: high", "Priority: default", "Priority: low"};
    const Covey__V1__Alert *first = message->n_alerts > 0 ? message->alerts[0] : NULL;
    const bool has_begun = message->n_alerts > 0 && str_eq(first->state, ALERT_BEGAN);
    return (struct alert_payload){render_text(message, &style, arena),
                                  {"Content-Type: text/plain; charset=utf-8",
                                   arena_printf(arena, "Title: %s", encode_header(message->subject, " ", arena)),
                                   priorities[has_begun ? severity_rank(first) : 1],
                                   has_begun ? "Tags: warning" : NULL}};
}

/* ---- JSON ---- */

static const char *render_slack(const Covey__V1__AlertMessage *message, const char *url, const char *manual,
                                struct arena *arena)
{
    const bool is_discord = url != NULL && strstr(url, "/webhooks/") != NULL && strstr(url, "/slack") != NULL;
    const size_t bytes_max = is_discord ? ALERT_DISCORD_BYTES_MAX : ALERT_CHAT_BYTES_MAX;
    /* Escaping makes a text up to five times as long, and must leave space for the first entry. */
    const char *subject = escape_slack(shorten_line(message->subject, bytes_max / SUBJECT_SHARE, arena), arena);
    const struct style style = {bytes_max - strlen(subject) - strlen("```\n\n\n```"), CHAT_ALERTS_PER_KIND, true,
                                manual};
    struct buf body = {0};
    buf_puts(&body, "{\"text\":");
    buf_json_string(&body, arena_printf(arena, "```\n%s\n\n%s```", subject, render_text(message, &style, arena)));
    buf_puts(&body, ",\"unfurl_links\":false,\"unfurl_media\":false}");
    return take_text(&body, arena);
}

struct alert_payload alert_render(const Covey__V1__AlertMessage *message, const struct receiver *receiver,
                                  const char *address, const char *manual, struct arena *arena)
{
    struct buf json = {0};
    switch (receiver->type) {
    case RECEIVER_EMAIL:
        return (struct alert_payload){render_mail(message, receiver->values[RECEIVER_FROM], address, manual, arena)};
    case RECEIVER_NTFY:
        return render_ntfy(message, manual, arena);
    case RECEIVER_SLACK:
        return (struct alert_payload){render_slack(message, receiver->url, manual, arena),
                                      {"Content-Type: application/json"}};
    case RECEIVER_WEBHOOK:
        codec_to_json(&message->base, &json);
        return (struct alert_payload){take_text(&json, arena), {"Content-Type: application/json"}};
    case RECEIVER_HEARTBEAT:
        break;
    }
    return (struct alert_payload){""};
}
