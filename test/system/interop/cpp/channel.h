#pragma once

#include <google/protobuf/message.h>

#include <memory>
#include <mutex>
#include <string>

#include "nodeList.h"

/** A file descriptor with shared ownership. */
struct Socket {
  explicit Socket(int descriptor) : fd(descriptor) {}
  ~Socket();
  Socket(const Socket&) = delete;
  Socket& operator=(const Socket&) = delete;

  const int fd;
};

/**
 * The original's client: one `send`, then one 1,024-byte `recv` without a timeout. Threads share the socket and may
 * receive each other's replies. After a reset the call fails and the next one reconnects; after a FIN the socket is
 * kept and yields empty replies.
 */
class Channel {
 public:
  explicit Channel(NodeAddress address) : address_(std::move(address)) {}

  /** Returns false on failure, in which case the call may or may not have executed. */
  bool call(const std::string& service, const std::string& method,
            const google::protobuf::Message& args, google::protobuf::Message* reply);

 private:
  std::shared_ptr<Socket> connected();
  void drop(const std::shared_ptr<Socket>& socket);

  const NodeAddress address_;
  std::mutex mutex_;
  std::shared_ptr<Socket> socket_;
};
