"""Calls to faulty and healthy backends, and rooms with an authorizer."""
