/* The protocol between coveyd and the covey-scriptlet that it started, over a local socket.
 *
 * A frame is the length of the rest (32 bits), one byte of enum scriptlet_frame, and the content. Numbers are in host
 * byte order, and every string ends with a null byte. The daemon sends one FRAME_CHECK or FRAME_RUN. The child may send
 * log lines and function calls, and then answers FRAME_END. Each call is answered before anything else is sent. */
#ifndef COVEY_SERVER_SCRIPTLET_WIRE_H
#define COVEY_SERVER_SCRIPTLET_WIRE_H

#include "functions.h"
#include <stddef.h>
#include <stdint.h>

#define SCRIPTLET_SERVE "--serve" /* the child's only argument; the socket is its descriptor 0 */

enum scriptlet_frame {
    /* to the child */
    FRAME_CHECK = 'C',   /* the program's text */
    FRAME_RUN = 'R',     /* 32 bits of milliseconds, the program's text, and a value for each parameter of the entry */
    FRAME_ANSWER = 'A',  /* a value */
    FRAME_REFUSAL = 'E', /* a string, with which the function fails */
    /* from the child */
    FRAME_LINE = 'L', /* a byte of enum scriptlet_level and a string */
    FRAME_QUESTION =
        /* a byte of enum scriptlet_function; for each parameter, a byte of enum scriptlet_given and a string */
    'Q',
    FRAME_END = 'D', /* a byte of enum scriptlet_end, a string, and the traceback */
};

enum {
    FRAME_BYTES_MAX = 64 << 20,       /* to the child; no more than its memory limit */
    CHILD_FRAME_BYTES_MAX = 16 << 10, /* from the child */
    LINE_BYTES_MAX = 4096,            /* a log line; longer ones are truncated */
};

/* A value is one of these bytes and its content. */
enum scriptlet_value {
    VALUE_NONE = 'n',
    VALUE_FALSE = 'f',
    VALUE_TRUE = 't',
    VALUE_INT = 'i',      /* int64_t */
    VALUE_UNSIGNED = 'u', /* uint64_t */
    VALUE_FLOAT = 'd',    /* double */
    VALUE_TEXT = 's',     /* a string */
    VALUE_LIST = 'l',     /* values, then VALUE_END */
    VALUE_DICT = 'm',     /* pairs of a string and a value; VALUE_END replaces the next string's VALUE_TEXT */
    VALUE_OBJECT = 'o',   /* the type's name, then as VALUE_DICT */
    VALUE_END = 'e',
};

enum scriptlet_given { GIVEN_NOT, GIVEN_TEXT, GIVEN_FALSE, GIVEN_TRUE };

enum scriptlet_level { LEVEL_DEBUG, LEVEL_INFO, LEVEL_WARN, LEVEL_ERROR };

enum scriptlet_end {
    END_DONE,
    END_REFUSED,  /* the text is not a placement scriptlet; with the position */
    END_FAILED,   /* an error at run time */
    END_RETURNED, /* the entry returned a value; the string is its repr() */
};

#endif
