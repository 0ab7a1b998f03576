/* The gateway's control socket, DIR/gateway.socket: what this process hands over to the gateway. Any thread. */
#ifndef COVEY_SERVER_LISTENER_GATEWAY_SOCKET_H
#define COVEY_SERVER_LISTENER_GATEWAY_SOCKET_H

#include <stdbool.h>

/* Takes the descriptor of a gateway that has connected: the newest one serves. */
void gateway_socket_attach(int fd);
void gateway_socket_close(void);
/* The process of the gateway that came last; 0 = none yet. */
int gateway_socket_pid(void);
/* Sends one packet, with another descriptor for `fd` (-1: without any). False: no gateway is there, or it is too busy at
 * the moment. Never blocks. */
bool gateway_socket_pass(const char *text, int fd);

/* A client of the gateway sends or gets a large file through call `passage` (metadata PASSAGE_KEY), which this process
 * serves: the gateway gets an end of the pipe to the file's helper, so that the bytes do not pass this process.
 * False: they pass through the call. */
#define PASSAGE_KEY "covey-passage"
bool gateway_socket_pass_pipe(const char *passage, int fd, bool writes);
/* Tells it that there will be no pipe: the call runs on another member. */
void gateway_socket_no_pipe(const char *passage);

#endif
