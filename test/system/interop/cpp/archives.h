#pragma once

/**
 * Reads one hex-encoded op archive per line from stdin. For each, prints the fields decoded by Boost and the re-
 * encoded archive: operation,key,value,client id,request id,archive.
 */
void runArchives();
