#pragma once

#include <cstdint>
#include <string>
#include <vector>

struct NodeAddress {
  std::string ip;
  uint16_t port;
};

/** Reads the nodes in a config file, from id 0 up to the first gap. Exits if there are none. */
std::vector<NodeAddress> readNodeList(const std::string& path);
