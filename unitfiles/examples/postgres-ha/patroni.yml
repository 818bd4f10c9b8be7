# Your settings, in the form of Patroni's configuration. "fleetctl apply" brings them into effect.
# "fleetctl exec --machine NAME pg patronictl show-config" shows those that all members share.
postgresql:
  parameters:
    # The loss of all machines costs at most this much.
    archive_timeout: 60s

# If fleet.conf names your own etcd, and that needs a login or certificates:
#etcd3:
#  username:
#  password:
#  cacert:
#  cert:
#  key:
