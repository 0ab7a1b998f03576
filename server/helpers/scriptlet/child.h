/* covey-scriptlet as coveyd starts it. It serves one request of the protocol in wire.h. */
#ifndef COVEY_SERVER_SCRIPTLET_CHILD_H
#define COVEY_SERVER_SCRIPTLET_CHILD_H

/* Reads from and writes to the socket at descriptor 0, within the sandbox. */
[[noreturn]] void child_serve(void);

#endif
