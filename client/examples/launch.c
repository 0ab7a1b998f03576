/* See README.md. cc launch.c $(pkg-config --cflags --libs covey) */
#include <covey/covey.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void must(int status, const struct covey_error *err)
{
    if (status != COVEY_OK) {
        fprintf(stderr, "%s\n", err->text);
        exit(1);
    }
}

static char *read_text(const char *folder, const char *name)
{
    char path[4096], *text = calloc(1, 65536);
    snprintf(path, sizeof(path), "%s/%s", folder, name);
    FILE *file = fopen(path, "r");
    if (file == NULL || text == NULL || fread(text, 1, 65535, file) == 0) {
        perror(path);
        exit(1);
    }
    fclose(file);
    return text;
}

/* The server must present the certificate in the file. */
static struct covey_client *connect_to(const char *address, const char *folder)
{
    char fingerprint[COVEY_FINGERPRINT_SIZE], *presented, *expected = read_text(folder, "cluster.crt");
    struct covey_remote remote = {address, fingerprint, read_text(folder, "client.crt"),
                                  read_text(folder, "client.key")};
    struct covey_client *client;
    struct covey_error err;
    must(covey_server_certificate(address, 5000, &presented, fingerprint, &err), &err);
    if (strcmp(presented, expected) != 0) {
        fprintf(stderr, "%s is another server\n", address);
        exit(1);
    }
    must(covey_connect_remote(&remote, &client, &err), &err);
    return client;
}

/* Calls a method and waits for its operation. */
static void perform(struct covey_client *client, const char *method, const char *request)
{
    struct covey_error err;
    char *operation;
    must(covey_call(client, method, request, &operation, NULL, &err), &err);
    char *id = strstr(operation, "\"id\":") + 5; /* a real program would use a JSON library */
    id = strchr(id, '"') + 1;
    *strchr(id, '"') = '\0';
    must(covey_wait(client, id, 0, NULL, NULL, NULL, &err), &err);
    covey_free(operation);
}

static bool print_output(int fd, const void *data, size_t len, void *ud)
{
    printf("output: %.*s", (int)len, (const char *)data);
    return fd == 1 && ud == NULL;
}

int main(int argc, char **argv)
{
    char request[512], *answer, *event;
    struct covey_stream *events;
    struct covey_error err;
    int exit_code;
    if (argc != 5) {
        fprintf(stderr, "usage: %s HOST:PORT DIRECTORY IMAGE NAME\n", argv[0]);
        return 2;
    }
    const char *image = argv[3], *name = argv[4];
    struct covey_client *client = connect_to(argv[1], argv[2]);
    must(covey_call(client, "Instances/ListInstances", NULL, &answer, NULL, &err), &err);
    printf("before: %s\n", answer);
    covey_free(answer);

    must(covey_stream_open(client, "Events/Watch", "{\"type\": \"lifecycle\"}", &events, &err), &err);
    /* an empty event confirms the watch; no later event is missed */
    must(covey_stream_receive(events, &event, &err), &err);
    covey_free(event);
    snprintf(request, sizeof(request), "{\"name\": \"%s\", \"source\": {\"type\": \"image\", \"alias\": \"%s\"}}", name,
             image);
    perform(client, "Instances/CreateInstance", request);
    snprintf(request, sizeof(request), "{\"name\": \"%s\", \"action\": \"start\"}", name);
    perform(client, "Instances/UpdateInstanceState", request);
    for (bool started = false; !started; covey_free(event)) {
        must(covey_stream_receive(events, &event, &err), &err);
        started = strstr(event, "\"instance-started\"") != NULL;
        printf("event: %s\n", event);
    }
    covey_stream_free(events);

    const struct covey_exec command = {.instance = name,
                                       .command = (const char *const[]){"cat", NULL},
                                       .input = "hello from C\n",
                                       .input_len = 13,
                                       .output = print_output};
    must(covey_exec(client, &command, &exit_code, &err), &err);
    printf("exit code: %d\n", exit_code);
    covey_close(client);
    covey_end();
    return 0;
}
