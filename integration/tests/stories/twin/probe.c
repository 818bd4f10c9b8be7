/* What a shell cannot observe. It is linked with musl, whose resolver asks all servers at once. */
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
#include <unistd.h>

static const char *port_53(int type) {
    struct sockaddr_in all = {.sin_family = AF_INET, .sin_port = htons(53)};
    int fd = socket(AF_INET, type, 0), failed = bind(fd, (struct sockaddr *)&all, sizeof all);
    close(fd);
    return failed ? "unavailable" : "free";
}

int main(int argc, char **argv) {
    struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM}, *found;
    if (argc < 2) return printf("UDP %s, TCP %s\n", port_53(SOCK_DGRAM), port_53(SOCK_STREAM)) < 0;
    int error = getaddrinfo(argv[1], NULL, &hints, &found);
    puts(error ? gai_strerror(error) : inet_ntoa(((struct sockaddr_in *)found->ai_addr)->sin_addr));
}
