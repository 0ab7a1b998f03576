/*
 * What coveyd and the covey-scriptlet that it started say to each other over a local socket.
 *
 * A frame is its length (32 bits, of what follows), a byte of enum scriptlet_frame and its content; numbers are in the
 * host's order. The daemon sends one FRAME_CHECK or FRAME_RUN; the child answers FRAME_END, before which it may send
 * lines and questions. Each question is answered before anything else is sent. Every text is closed by a 0.
 */
#ifndef COVEY_SERVER_SCRIPTLET_WIRE_H
#define COVEY_SERVER_SCRIPTLET_WIRE_H

#include "functions.h"
#include <stddef.h>
#include <stdint.h>

#define SCRIPTLET_SERVE "--serve" /* the child's only argument; the socket is its descriptor 0 */

enum scriptlet_frame {
    /* to the child */
    FRAME_CHECK = 'C',   /* the program's text */
    FRAME_RUN = 'R',     /* 32 bits: milliseconds; the program's text; a value for each parameter of the entry */
    FRAME_ANSWER = 'A',  /* a value */
    FRAME_REFUSAL = 'E', /* a text: the function fails with it */
    /* from the child */
    FRAME_LINE = 'L', /* a byte of enum scriptlet_level, a text */
    FRAME_QUESTION =
        'Q',         /* a byte of enum scriptlet_function; for each parameter a byte of enum scriptlet_given, a text */
    FRAME_END = 'D', /* a byte of enum scriptlet_end, a text, and where it happened as several lines */
};

enum {
    FRAME_BYTES_MAX = 64 << 20,       /* to the child: no more than its memory */
    CHILD_FRAME_BYTES_MAX = 16 << 10, /* from it */
    LINE_BYTES_MAX = 4096,            /* a line of the log; longer ones are cut */
};

/* A value: one of these bytes and its content. */
enum scriptlet_value {
    VALUE_NONE = 'n',
    VALUE_FALSE = 'f',
    VALUE_TRUE = 't',
    VALUE_INT = 'i',      /* int64_t */
    VALUE_UNSIGNED = 'u', /* uint64_t */
    VALUE_FLOAT = 'd',    /* double */
    VALUE_TEXT = 's',     /* a text */
    VALUE_LIST = 'l',     /* values, VALUE_END */
    VALUE_DICT = 'm',     /* texts, each with its value; VALUE_END in place of a next text's VALUE_TEXT */
    VALUE_OBJECT = 'o',   /* the type's name; then the same */
    VALUE_END = 'e',
};

enum scriptlet_given { GIVEN_NOT, GIVEN_TEXT, GIVEN_FALSE, GIVEN_TRUE };

enum scriptlet_level { LEVEL_DEBUG, LEVEL_INFO, LEVEL_WARN, LEVEL_ERROR };

enum scriptlet_end {
    END_DONE,
    END_REFUSED,  /* the text is no program of this kind; with its position */
    END_FAILED,   /* while it ran */
    END_RETURNED, /* the entry returned something; the text is its repr() */
};

#endif
