"""The mode `features` of compare.py: each feature through each interface, at four sizes.

    mode        starts the servers, runs the features in turn, and makes the table
    trial       what a feature is, and how one run of it is timed and checked
    wire        connections for HTTP, and for pipelined requests
    etcd_grpc, gateway, redis, zookeeper, dynamodb, commands, console   the features of one interface each
"""
