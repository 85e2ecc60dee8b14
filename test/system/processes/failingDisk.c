/*
 * LD_PRELOAD library that injects disk faults into a node. The file named by FAILING_DISK holds `call errno path-
 * substring` and is deleted once the fault fires, so a retry would succeed. With errno 0, matching calls block while
 * the file exists; with a negative errno, each is delayed by that many milliseconds. A blocked call creates a
 * directory with the suffix `.stalled` next to that file.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/types.h>
#include <unistd.h>

static int fails(const char *call, int fd) {
  const char *order = getenv("FAILING_DISK");
  char meant[32], part[128], link[64], path[4096];
  int error;
  FILE *file = order == NULL ? NULL : fopen(order, "re");
  if (file == NULL) return 0;
  int read = fscanf(file, "%31s %d %127s", meant, &error, part);
  fclose(file);
  if (read != 3 || strcmp(meant, call) != 0) return 0;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(link, path, sizeof path - 1);
  if (length < 0) return 0;
  path[length] = '\0';
  if (strstr(path, part) != NULL && error == 0) {
    snprintf(path, sizeof path, "%s.stalled", order);
    mkdir(path, 0700);
    while (access(order, F_OK) == 0) usleep(10000);
    return 0;
  }
  if (strstr(path, part) != NULL && error < 0) {
    usleep(-error * 1000);
    return 0;
  }
  /* Only one of several racing threads consumes the fault. */
  if (strstr(path, part) == NULL || unlink(order) != 0) return 0;
  errno = error;
  return 1;
}

int fdatasync(int fd) {
  if (fails("fdatasync", fd)) return -1;
  int (*real)(int) = dlsym(RTLD_NEXT, "fdatasync");
  return real(fd);
}

/* The offsets plus 1 of each descriptor's last two writes. Reading them back hits the page cache, and not the disk. */
#define MAX_FDS 1024
static off64_t written[MAX_FDS][2];

static int is_cached(int fd, size_t count, off64_t offset) {
  if (fd < 0 || fd >= MAX_FDS || count > 4096) return 0;
  return written[fd][0] == offset + 1 || written[fd][1] == offset + 1;
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
  if (fails("pwrite", fd)) return -1;
  if (fd >= 0 && fd < MAX_FDS) {
    written[fd][1] = written[fd][0];
    written[fd][0] = offset + 1;
  }
  ssize_t (*real)(int, const void *, size_t, off64_t) = dlsym(RTLD_NEXT, "pwrite64");
  return real(fd, bytes, count, offset);
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset) {
  return pwrite64(fd, bytes, count, offset);
}

ssize_t pread64(int fd, void *bytes, size_t count, off64_t offset) {
  if (!is_cached(fd, count, offset) && fails("pread", fd)) return -1;
  ssize_t (*real)(int, void *, size_t, off64_t) = dlsym(RTLD_NEXT, "pread64");
  return real(fd, bytes, count, offset);
}

ssize_t pread(int fd, void *bytes, size_t count, off_t offset) {
  return pread64(fd, bytes, count, offset);
}
