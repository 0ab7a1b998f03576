/* Advice: sentences for people, and the actions that they name. The commands in the sentences are rendered from the
 * actions, so a button cannot differ from its command, and nothing has to read the text. Pure.
 *
 *     condition.advice = advise(arena, "Free some space on %s, and run %p. %p", member,
 *                               ACTION(arena, START, .project = project, .instance = name),
 *                               last_resort(arena, "Run %p. Its data is then gone.", ACTION(arena, DELETE, ...)));
 *
 * Advice never changes after it was made, and lives in its arena. NULL is advice that says nothing. */
#ifndef COVEY_SERVER_MODEL_ADVICE_H
#define COVEY_SERVER_MODEL_ADVICE_H

#include "server/model/actions.h"

typedef Covey__V1__Advice Advice;

/* How a text for people introduces a last resort. */
#define LAST_RESORT_LABEL "Last resort: "

/* The format takes only %s, %d, %zu, and %p for an Advice *. That inserts the text of the other advice, and adopts its
 * actions and its last resort. The result copies the strings, and borrows the actions. */
Advice *advise(struct arena *arena, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Like advise(), for advice that gives up data or a member. It must name that cost, and is shown after all other. */
Advice *last_resort(struct arena *arena, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* The command in double quotes, with its action: ACTION(arena, RESTART, .instance = name, .flags = "force"). */
#define ACTION(arena, type, ...) advise_action(&(struct advised_action){ACTION_##type, __VA_ARGS__}, arena)
Advice *advise_action(const struct advised_action *action, struct arena *arena);

/* A string literal without a command. It needs no arena. */
#define PLAIN_ADVICE(literal)                                                                                          \
    ({                                                                                                                 \
        static Advice plain_advice = {PROTOBUF_C_MESSAGE_INIT(&covey__v1__advice__descriptor), .text = "" literal,     \
                                      .last_resort = ""};                                                              \
        &plain_advice;                                                                                                 \
    })

/* Appends the item to a list, which may be NULL, unless the list has it already. */
Advice *advice_join(const Advice *list, const char *separator, const Advice *item, struct arena *arena);

/* The whole advice as one text, such as Problem.fix. */
char *advice_text(const Advice *advice, struct arena *arena);
/* The two parts of an advice. The second is still a last resort. */
Advice *advice_first_part(const Advice *advice, struct arena *arena);
Advice *advice_last_part(const Advice *advice, struct arena *arena);

/* For storage and deep copies. NULL has no bytes, and no bytes or damaged bytes give NULL. */
ProtobufCBinaryData advice_pack(const Advice *advice, struct arena *arena);
Advice *advice_unpack(ProtobufCBinaryData packed, struct arena *arena);
Advice *advice_copy(const Advice *advice, struct arena *arena);
bool advice_equal(const Advice *a, const Advice *b);

#endif
