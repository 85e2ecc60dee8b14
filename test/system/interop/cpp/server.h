#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "wire.h"

/** Returns the encoded reply. If it is empty, nothing is sent. */
using Handler = std::function<std::string(const Request& request)>;

/**
 * Serves forever. Each read is treated as exactly one request, so pipelined and fragmented requests are dropped. A few
 * threads share the connections, and a blocking handler stalls all connections on its thread.
 */
void serve(const std::string& ip, uint16_t port, const Handler& handler);
