/* `covey-instance pause LXCPATH NAME OWNER` freezes a container for a copy, and stays until the daemon thaws it. Its
 * standard input is a packet socket whose other end only the daemon holds. If the daemon dies, the program thaws the
 * container, provided that QUIESCE_MARKER contains OWNER. The marker stays for the next daemon. */
#ifndef COVEY_SERVER_HELPERS_COMMON_PAUSE_PROTOCOL_H
#define COVEY_SERVER_HELPERS_COMMON_PAUSE_PROTOCOL_H

#define PAUSE_COMMAND "pause"

enum pause_packet : char {
    PAUSE_THAW = 't', /* the only request; the freeze needs none */
    PAUSE_DONE = 'd', /* the answers, to the freeze and to the thaw */
    PAUSE_NOT_RUNNING = 'n',
    PAUSE_FAILED = 'f',
};

#endif
