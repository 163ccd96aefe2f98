"""A stand-in for the cluster operator of Strimzi 1.2, whose program is in no package registry.

It makes the Secrets, settings, Services and pods that the operator makes for a cluster `c`, restarts the pods by the
operator's rules, and compares their settings as the operator does.
"""
