// Counts the allocations and the flushes of fleetd, which loads this with LD_PRELOAD.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);

static struct counts {
    _Atomic uint64_t allocations, flushes;
} before_main, *counts = &before_main;

__attribute__((constructor)) static void count_in_file(void) {
    int file = open("/run/fleet/counts", O_RDWR | O_CREAT, 0600);
    if (ftruncate(file, sizeof *counts) != 0)
        abort();
    counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    // the programs that fleetd runs do not count
    unsetenv("LD_PRELOAD");
}

void *malloc(size_t size) {
    counts->allocations++;
    return __libc_malloc(size);
}

void *calloc(size_t number, size_t size) {
    counts->allocations++;
    return __libc_calloc(number, size);
}

void *realloc(void *block, size_t size) {
    counts->allocations++;
    return __libc_realloc(block, size);
}

int fsync(int file) {
    counts->flushes++;
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    counts->flushes++;
    return syscall(SYS_fdatasync, file);
}
