# The defaults of `helm install`, for evaluation only.
{}
